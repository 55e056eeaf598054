// Package manualtest keeps the pages of docs/reference equal to what the programs say.
//
// A program's test passes the description that also gives its manual page. The test fails
// if the page in the tree differs, and rewrites the page when it runs with -update.
package manualtest

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"sheepdog/cmd/internal/manual"
)

// Check compares the file of a page with the text that it should have. With update it
// writes the file instead.
func Check(t *testing.T, file, text string, update bool) {
	t.Helper()
	text = fmt.Sprintf("<!-- %s writes this page when it runs with -update. Do not edit it. -->\n%s", t.Name(), text)
	if update {
		if err := os.WriteFile(file, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if old, err := os.ReadFile(file); err != nil || string(old) != text {
		t.Errorf("%s is out of date: run the tests of this package with -update", file)
	}
}

// Markdown returns the reference page of a program.
func Markdown(p manual.Program) string {
	var w page
	fmt.Fprintf(&w, "# %s\n\n%s: %s.\n", p.Name, p.Name, p.Summary)
	w.verbatim(strings.Join(p.Synopsis, "\n"))
	fmt.Fprintf(&w, "\n%s\n\n## Options\n", escape(p.Description))
	w.options(p.Options)
	if len(p.Commands) > 0 {
		w.WriteString("\n## Commands\n\n| command | task |\n|---|---|\n")
	}
	for _, c := range p.Commands {
		fmt.Fprintf(&w, "| [%s](#%s) | %s |\n", c.Name, strings.ReplaceAll(c.Name, " ", "-"), escape(c.About))
	}
	for _, c := range p.Commands {
		fmt.Fprintf(&w, "\n### %s\n\n%s.\n", c.Name, escape(capitalize(c.About)))
		w.verbatim(c.Usage)
		w.table("subcommand", c.Words)
		w.options(c.Options)
	}
	for _, s := range p.Sections {
		fmt.Fprintf(&w, "\n## %s\n", capitalize(strings.ToLower(s.Title)))
		w.table("", s.Items)
	}
	return w.String()
}

type page struct{ strings.Builder }

func (w *page) verbatim(text string) {
	fmt.Fprintf(w, "\n```\n%s\n```\n", strings.TrimRight(text, "\n"))
}

func (w *page) table(title string, items []manual.Item) {
	if len(items) > 0 {
		fmt.Fprintf(w, "\n| %s | meaning |\n|---|---|\n", title)
	}
	for _, item := range items {
		fmt.Fprintf(w, "| `%s` | %s |\n", item.Term, escape(item.Text))
	}
}

func (w *page) options(options []manual.Option) {
	var items []manual.Item
	for _, o := range options {
		items = append(items, manual.Item{Term: o.Term(), Text: o.About})
	}
	w.table("option", items)
	for _, o := range options {
		if o.Detail != "" {
			fmt.Fprintf(w, "\n### --%s\n", o.Name)
			w.verbatim(o.Detail)
		}
	}
}

func capitalize(text string) string { return strings.ToUpper(text[:1]) + text[1:] }

func escape(text string) string {
	return strings.NewReplacer("|", `\|`, "<", `\<`, "*", `\*`).Replace(text)
}
