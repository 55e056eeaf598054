package rules_test

import (
	"bytes"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"sheepdog/tests/lib/harness"
)

// sentences counts the ends of sentences in a text.
func sentences(text string) int {
	return len(regexp.MustCompile(`[.!?:]["')]*(\s|$)`).FindAllString(text, -1))
}

func parse(t *testing.T, p listed) []*ast.File {
	t.Helper()
	var files []*ast.File
	for _, name := range p.GoFiles {
		f, err := parser.ParseFile(token.NewFileSet(), filepath.Join(p.Dir, name), nil, parser.ParseComments)
		if err != nil {
			t.Fatal(err)
		}
		files = append(files, f)
	}
	return files
}

func TestPackagesTeach(t *testing.T) {
	for _, p := range packages(t) {
		var doc strings.Builder
		for _, f := range parse(t, p) {
			doc.WriteString(f.Doc.Text())
		}
		if n := sentences(doc.String()); n < 3 {
			t.Errorf("%s: its package comment has %d sentences, want three", p.ImportPath, n)
		}
	}
}

func TestExportedNamesAreDocumented(t *testing.T) {
	for _, p := range packages(t) {
		if p.Name == "main" {
			continue
		}
		for _, f := range parse(t, p) {
			for _, d := range f.Decls {
				for _, name := range undocumented(d) {
					t.Errorf("%s: %s has no comment", p.ImportPath, name)
				}
			}
		}
	}
}

// undocumented returns the exported names that d declares without a comment. A
// comment on a group of constants or variables stands for all of them.
func undocumented(d ast.Decl) []string {
	var names []string
	switch d := d.(type) {
	case *ast.FuncDecl:
		if d.Name.IsExported() && d.Doc == nil && (d.Recv == nil || ast.IsExported(receiver(d)) && !obvious(d)) {
			names = append(names, strings.TrimPrefix(receiver(d)+"."+d.Name.Name, "."))
		}
	case *ast.GenDecl:
		for _, s := range d.Specs {
			switch s := s.(type) {
			case *ast.TypeSpec:
				if s.Name.IsExported() && d.Doc == nil && s.Doc == nil {
					names = append(names, s.Name.Name)
				}
			case *ast.ValueSpec:
				for _, n := range s.Names {
					if n.IsExported() && d.Doc == nil && s.Doc == nil && s.Comment == nil {
						names = append(names, n.Name)
					}
				}
			}
		}
	}
	return names
}

// obvious reports whether d is a method whose meaning a standard interface has
// already said.
func obvious(d *ast.FuncDecl) bool {
	switch d.Name.Name {
	case "String", "Error", "Unwrap", "Is", "Close", "Len", "Less", "Swap":
		return true
	}
	return false
}

func receiver(d *ast.FuncDecl) string {
	if d.Recv == nil {
		return ""
	}
	e := d.Recv.List[0].Type
	for {
		switch x := e.(type) {
		case *ast.StarExpr:
			e = x.X
		case *ast.IndexExpr:
			e = x.X
		case *ast.IndexListExpr:
			e = x.X
		case *ast.Ident:
			return x.Name
		default:
			return ""
		}
	}
}

// TestPagesNameWhatExists keeps a renaming from cutting a guarantee off from its code or its test.
func TestPagesNameWhatExists(t *testing.T) {
	root, err := harness.Root()
	if err != nil {
		t.Fatal(err)
	}
	tree := os.DirFS(root)
	var tests, pages []byte
	err = fs.WalkDir(tree, ".", func(path string, _ fs.DirEntry, err error) error {
		var text []byte
		switch {
		case strings.HasSuffix(path, "_test.go"):
			text, err = fs.ReadFile(tree, path)
			tests = append(tests, text...)
		case strings.HasSuffix(path, ".md"):
			text, err = fs.ReadFile(tree, path)
			pages = append(pages, text...)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range regexp.MustCompile("`(Test[A-Za-z]+)`").FindAllSubmatch(pages, -1) {
		if !bytes.Contains(tests, fmt.Appendf(nil, "func %s(", m[1])) {
			t.Errorf("a page names the test %s, which does not exist", m[1])
		}
	}
	for _, m := range regexp.MustCompile("`([a-z]+/[a-z_/*]+[.]go)`").FindAllSubmatch(pages, -1) {
		if found, _ := fs.Glob(tree, string(m[1])); len(found) == 0 {
			t.Errorf("a page names the file %s, which does not exist", m[1])
		}
	}
}
