package rules_test

import (
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"

	"sheepdog/tests/lib/harness"
)

// readTree returns the tree, and the text of its files that have one of the extensions.
func readTree(t *testing.T, extensions ...string) (fs.FS, map[string]string) {
	t.Helper()
	root, err := harness.Root()
	if err != nil {
		t.Fatal(err)
	}
	tree, texts := os.DirFS(root), map[string]string{}
	err = fs.WalkDir(tree, ".", func(name string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && name != "." && strings.HasPrefix(d.Name(), "."):
			return fs.SkipDir
		case slices.Contains(extensions, path.Ext(name)):
			text, err := fs.ReadFile(tree, name)
			texts[name] = string(text)
			return err
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return tree, texts
}

var (
	link        = regexp.MustCompile(`(?:\]\(|src=")([^)":#]*)(?:#([^)]+))?[)"]`)
	heading     = regexp.MustCompile(`(?m)^#+ (.*)`)
	punctuation = regexp.MustCompile(`[^\w -]`)
)

// hasAnchor reports whether a heading of the page gets this anchor from GitHub's rule.
func hasAnchor(page, anchor string) bool {
	return slices.ContainsFunc(heading.FindAllStringSubmatch(page, -1), func(m []string) bool {
		return strings.ReplaceAll(punctuation.ReplaceAllString(strings.ToLower(m[1]), ""), " ", "-") == anchor
	})
}

func TestLinksLeadToPagesAndEachPageHasOne(t *testing.T) {
	tree, pages := readTree(t, ".md")
	linked := map[string]bool{}
	for name, text := range pages {
		for _, m := range link.FindAllStringSubmatch(text, -1) {
			target := name
			if m[1] != "" {
				target = path.Join(path.Dir(name), m[1])
				linked[target] = true
			}
			if _, err := fs.Stat(tree, target); err != nil || m[2] != "" && !hasAnchor(pages[target], m[2]) {
				t.Errorf("%s: the link %s leads nowhere", name, m[0])
			}
		}
	}
	for name := range pages {
		if strings.HasPrefix(name, "docs/") && !linked[name] {
			t.Errorf("no page links to %s", name)
		}
	}
}

// TestProgramsNamePagesThatExist covers messages, comments, units and alerts.
func TestProgramsNamePagesThatExist(t *testing.T) {
	tree, texts := readTree(t, ".go", ".service", ".yml", ".pml")
	mention := regexp.MustCompile(`\b(?:docs|doc/sheepdog)/([\w/-]+\.md)`)
	for name, text := range texts {
		for _, m := range mention.FindAllStringSubmatch(text, -1) {
			if _, err := fs.Stat(tree, "docs/"+m[1]); err != nil {
				t.Errorf("%s names %s, which does not exist", name, m[0])
			}
		}
	}
}

func TestEachAlertHasARunbook(t *testing.T) {
	_, texts := readTree(t, ".md", ".yml")
	alerts := strings.Split(texts["docs/monitoring/alerts.yml"], "- alert: ")[1:]
	for _, alert := range alerts {
		name, _, _ := strings.Cut(alert, "\n")
		page := "runbooks/" + name + ".md"
		if want := "runbook_url: file:///usr/share/doc/sheepdog/" + page; !strings.Contains(alert, want+"\n") {
			t.Errorf("the alert %s lacks the annotation %q", name, want)
		}
		if !strings.HasPrefix(texts["docs/"+page], "# "+name+"\n") {
			t.Errorf("docs/%s is missing, or has another title than the alert", page)
		}
		if !strings.Contains(texts["docs/runbooks/README.md"], "("+name+".md)") {
			t.Errorf("docs/runbooks/README.md does not list %s", name)
		}
	}
	if runbooks := strings.Count(texts["docs/runbooks/README.md"], "| [Sheepdog"); runbooks != len(alerts) || runbooks == 0 {
		t.Errorf("there are %d alerts and %d runbooks", len(alerts), runbooks)
	}
}
