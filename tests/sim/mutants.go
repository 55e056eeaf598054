package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
)

// mutantVariable names the environment variable with the number of the active mutant.
const mutantVariable = "SHEEP_SIM_MUTANT"

// A mutant is a break of a rule in one line. Its new text behaves as the old one unless the
// condition BROKEN holds. So one compilation serves all mutants. BROKEN comes last in its
// expression, so that a run reaches it only where it makes a difference.
type mutant struct {
	rule int // of consistency; docs/internals/guarantees.md lists most of them
	what string
	edit
}

// switchFile is added to each package that has a mutant. A run says which switches it has reached.
const switchFile = `package %s

import (
	"os"
	"strconv"
	"sync"
)

var (
	simMutant, _ = strconv.Atoi(os.Getenv(%q))
	simReached   [%d]sync.Once
)

func simBroken(n int) bool {
	if simMutant == 0 {
		simReached[n].Do(func() { println(%q, n) })
	}
	return simMutant == n
}
`

// reachMark begins the line by which a run says that it has reached a switch.
const reachMark = "reaches mutant"

// mutantEdits returns the edits of all mutants. The first mutant has the number 1.
func mutantEdits() (edits []edit) {
	var dirs []string
	for i, m := range mutants {
		m.new = strings.ReplaceAll(m.new, "BROKEN", fmt.Sprintf("simBroken(%d)", i+1))
		edits = append(edits, m.edit)
		if dir := path.Dir(m.file); !slices.Contains(dirs, dir) {
			dirs = append(dirs, dir)
			text := fmt.Sprintf(switchFile, path.Base(dir), mutantVariable, len(mutants)+1, reachMark)
			edits = append(edits, edit{file: path.Join(dir, "sim_mutant.go"), new: text})
		}
	}
	return edits
}

// runMutants prints a table of the mutants, with the number of seeds that each has needed. It
// runs all seeds without a break first. A mutant then gets only those that pass and reach its
// switch, because it would run the others alike.
func (o options) runMutants(ctx context.Context) error {
	only, err := regexp.Compile(o.only)
	if err != nil {
		return err
	}
	w, err := build(ctx, o.dir, os.Stderr, mutantEdits()...)
	if err != nil {
		return err
	}
	o.keepGoing = true
	reaching := make(map[int][]uint64)
	unsound := o.runSeeds(ctx, w, func(r result) {
		for _, n := range r.reached {
			reaching[n] = append(reaching[n], r.seed)
		}
	})
	fmt.Println("| rule | break | seeds that reach it | seeds needed | what the last seed shows |\n|---|---|---|---|---|")
	var survivors []error
	for i, m := range mutants {
		if w.mutant = i + 1; !only.MatchString(m.what) || ctx.Err() != nil {
			continue
		}
		needed, shows := "not found", ""
		if r, found := w.firstFailure(ctx, reaching[w.mutant], o.parallel); found {
			needed, shows = fmt.Sprint(r.seed-o.first+1), strings.TrimLeft(r.reason(), "0123456789. ")
		} else if survives[m.what] != "" {
			shows = survives[m.what]
		} else {
			survivors = append(survivors, fmt.Errorf("no seed finds that %s", m.what))
		}
		fmt.Printf("| %d | %s | %d | %s | %.110s |\n", m.rule, m.what, len(reaching[w.mutant]), needed, shows)
	}
	return errors.Join(unsound, errors.Join(survivors...), context.Cause(ctx))
}

func (w worker) firstFailure(ctx context.Context, seeds []uint64, parallel int) (result, bool) {
	for r := range w.runAll(ctx, seeds, parallel) {
		if r.failed {
			return r, true
		}
	}
	return result{}, false
}
