package main

import (
	"context"
	"fmt"
	"os"
	"path"
	"slices"
	"strings"
)

// mutantVariable names the environment variable with the number of the active mutant.
const mutantVariable = "SHEEP_SIM_MUTANT"

// A mutant is a break of a rule in one line. Its new text behaves as the old one unless the
// condition BROKEN holds. So one compilation serves all mutants.
type mutant struct {
	rule int // as docs/guarantees.md numbers them
	what string
	edit
}

// mutantEdits returns the edits of all mutants. The first mutant has the number 1.
func mutantEdits() (edits []edit) {
	var dirs []string
	for i, m := range mutants {
		m.new = strings.ReplaceAll(m.new, "BROKEN", fmt.Sprintf("(simMutant == \"%d\")", i+1))
		edits = append(edits, m.edit)
		if dir := path.Dir(m.file); !slices.Contains(dirs, dir) {
			dirs = append(dirs, dir)
			text := fmt.Sprintf("package %s\n\nimport \"os\"\n\nvar simMutant = os.Getenv(%q)\n", path.Base(dir), mutantVariable)
			edits = append(edits, edit{file: path.Join(dir, "sim_mutant.go"), new: text})
		}
	}
	return edits
}

// runMutants prints a table of the mutants, with the number of seeds that each has survived.
// A seed counts only if it passes without the break.
func (o options) runMutants(ctx context.Context) error {
	sound, err := build(ctx, o.dir, os.Stderr, mutantEdits()...)
	if err != nil {
		return err
	}
	fmt.Println("| rule | break | seeds needed | what the last seed shows |\n|---|---|---|---|")
	survivors := 0
	for i, m := range mutants {
		if !strings.Contains(m.what, o.only) {
			continue
		}
		broken, needed, shows := sound, "not found", ""
		broken.mutant = i + 1
		for r := range broken.runAll(ctx, o.seeds(), o.parallel) {
			if r.failed && !sound.run(ctx, r.seed).failed {
				needed = fmt.Sprint(r.seed - o.first + 1)
				_, shows, _ = strings.Cut(r.reason(), " ") // after the time
				break
			}
		}
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if shows == "" {
			survivors++
		}
		fmt.Printf("| %d | %s | %s | %.110s |\n", m.rule, m.what, needed, shows)
	}
	if survivors > 0 {
		return fmt.Errorf("%d mutants have survived %d seeds", survivors, o.count)
	}
	return nil
}
