package main

import (
	"errors"
	"fmt"
	"os"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"

	"sheepdog/tests/lib/harness"
	"sheepdog/tests/lib/tier"
)

// keptSeeds returns the seeds of testdata/seeds.txt.
func keptSeeds(t *testing.T) (seeds []uint64) {
	b, err := os.ReadFile("testdata/seeds.txt")
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(b)) {
		if word, _, _ := strings.Cut(line, " "); word != "#" {
			seed, err := strconv.ParseUint(word, 10, 64)
			if err != nil {
				t.Fatal(err)
			}
			seeds = append(seeds, seed)
		}
	}
	return seeds
}

// TestTheSimulation compiles one worker for all its parts, with the mutants switched off.
func TestTheSimulation(t *testing.T) {
	tier.NotQuick(t)
	w, err := build(t.Context(), t.TempDir(), t.Output(), mutantEdits()...)
	if err != nil {
		t.Fatal(err)
	}
	if !w.seeded {
		tier.Skip(t, tier.Machine, "an unseeded run may fail by chance; make sim runs it")
	}
	first := options{first: 1, count: 8}.seeds()
	nvme := options{first: 1_000_000, count: tier.Size[uint64](2, 100)}.seeds() // their guests are NVMe hosts
	verdicts := make(map[uint64]string)
	t.Run("the kept seeds pass", func(t *testing.T) {
		for r := range w.runAll(t.Context(), slices.Concat(keptSeeds(t), first, nvme), runtime.NumCPU()) {
			if verdicts[r.seed] = r.output; r.failed {
				t.Errorf("%s\nTo repeat it: %s", r.output, repeat(r.seed))
			}
		}
	})
	t.Run("a seed gives the same trace again", func(t *testing.T) {
		for r := range w.runAll(t.Context(), first, runtime.NumCPU()) {
			if r.output != verdicts[r.seed] || !strings.Contains(r.output, "trace") {
				t.Errorf("two runs differ:\n%s%s", verdicts[r.seed], r.output)
			}
		}
	})
	t.Run("a broken rule fails", func(t *testing.T) {
		const what = "a write leaves its last copy out"
		w.mutant = 1 + slices.IndexFunc(mutants, func(m mutant) bool { return m.what == what })
		for r := range w.runAll(t.Context(), first, runtime.NumCPU()) {
			if r.failed && strings.HasPrefix(r.output, fmt.Sprintf("FAIL seed %d:", r.seed)) {
				return
			}
		}
		t.Errorf("no seed finds that %s", what)
	})
}

func TestEachMutantFitsTheSource(t *testing.T) {
	root, err := harness.Root()
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range mutants {
		if err := (overlay{}).apply(root, m.edit); err != nil || !strings.Contains(m.new, "BROKEN") {
			t.Errorf("%s: %v; change its line in tests/sim/breaks.go", m.what, err)
		}
	}
	for what := range guards {
		if !slices.ContainsFunc(mutants, func(m mutant) bool { return m.what == what }) {
			t.Errorf("the guard of %q has no mutant", what)
		}
	}
}

func TestAnEditFitsExactlyOnce(t *testing.T) {
	for text, want := range map[string]error{"a b": nil, "b": errNoFit, "a a": errNoFit} {
		if err := (overlay{"file": text}).apply("", edit{"file", "a", "c"}); !errors.Is(err, want) {
			t.Errorf("in %q: got %v, want %v", text, err, want)
		}
	}
}
