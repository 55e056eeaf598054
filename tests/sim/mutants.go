package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path"
	"regexp"
	"slices"
	"strings"

	"sheepdog/tests/lib/harness"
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

// A guard is the test that finds a mutant which the seeds do not find.
type guard struct {
	dir, test string
	why       string // the likely reason for which the seeds do not
}

// runMutants prints a table of the mutants, with the number of seeds that each has needed. It
// runs all seeds without a break first. A mutant then gets only those that pass and reach its
// switch, because it would run the others alike. A mutant with a guard gets that test instead.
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
	errs := []error{o.runSeeds(ctx, w, func(r result) {
		for _, n := range r.reached {
			reaching[n] = append(reaching[n], r.seed)
		}
	})}
	fmt.Println("| rule | break | seeds that reach it | found by | what it shows |\n|---|---|---|---|---|")
	for i, m := range mutants {
		if w.mutant = i + 1; !only.MatchString(m.what) || ctx.Err() != nil {
			continue
		}
		var by, shows string
		if g, guarded := guards[m.what]; guarded {
			by, shows, err = g.test, g.why, g.finds(ctx, o.dir, w.mutant)
		} else {
			var r result
			r, err = w.firstFailure(ctx, reaching[w.mutant], o.parallel)
			by, shows = fmt.Sprint("seed ", r.seed), strings.TrimLeft(r.reason(), "0123456789. ")
		}
		if err != nil {
			by, shows, errs = "nothing", "", append(errs, fmt.Errorf("%s: %w", m.what, err))
		}
		fmt.Printf("| %d | %s | %d | %s | %.110s |\n", m.rule, m.what, len(reaching[w.mutant]), by, shows)
	}
	return errors.Join(errors.Join(errs...), context.Cause(ctx))
}

// firstFailure returns the first seed that fails. One that runs out of real time proves nothing.
func (w worker) firstFailure(ctx context.Context, seeds []uint64, parallel int) (result, error) {
	for r := range w.runAll(ctx, seeds, parallel) {
		if r.failed && !r.timedOut {
			return r, nil
		}
	}
	return result{}, errors.New("no seed finds that")
}

// finds returns nil if the guard's test fails with the mutant of that number. It writes its files into dir.
func (g guard) finds(ctx context.Context, dir string, mutant int) error {
	root, err := harness.Root()
	o := overlay{}
	if err = cmp.Or(err, o.apply(root, mutantEdits()...)); err != nil {
		return err
	}
	flag, err := o.write(dir)
	if err != nil {
		return err
	}
	cmd := exec.CommandContext(ctx, "go", "test", "-count=1", "-vet=off", "-failfast", "-overlay", flag, "-run", "^"+g.test+"$", "./"+g.dir)
	cmd.Dir, cmd.Env = root, append(os.Environ(), fmt.Sprint(mutantVariable, "=", mutant))
	if out, _ := cmd.CombinedOutput(); !strings.Contains(string(out), "--- FAIL: "+g.test+" ") {
		return fmt.Errorf("%s does not find that: %s", g.test, out)
	}
	return nil
}
