package rules_test

import (
	"go/ast"
	"testing"
)

// A package or a type beyond these sizes has parts that should own their state.
const (
	maxFiles   = 30 // of a package, without its tests
	maxMethods = 80
	maxFields  = 25
)

func TestPackagesAndTypesStaySmall(t *testing.T) {
	for _, p := range packages(t) {
		if len(p.GoFiles) > maxFiles {
			t.Errorf("%s has %d files, want at most %d", p.ImportPath, len(p.GoFiles), maxFiles)
		}
		methods := make(map[string]int)
		for _, f := range parse(t, p) {
			for node := range ast.Preorder(f) {
				switch node := node.(type) {
				case *ast.FuncDecl:
					methods[receiver(node)]++
				case *ast.TypeSpec:
					if s, ok := node.Type.(*ast.StructType); ok && s.Fields.NumFields() > maxFields {
						t.Errorf("%s.%s has %d fields, want at most %d", p.ImportPath, node.Name, s.Fields.NumFields(), maxFields)
					}
				}
			}
		}
		for name, n := range methods {
			if name != "" && n > maxMethods {
				t.Errorf("%s.%s has %d methods, want at most %d", p.ImportPath, name, n, maxMethods)
			}
		}
	}
}
