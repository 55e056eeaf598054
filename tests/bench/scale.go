package main

import (
	"fmt"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"time"
)

// A scaleRow is one experiment of make bench-scale. It gives a value for each of its lines.
type scaleRow struct {
	run   func(s *site) []string
	lines []scaleLine
	withC bool // C Sheepdog can run it too
}

type scaleLine struct{ what, wanted string }

// scaleRows returns the experiments. -rows counts them from 1. The sizes are those of -shrink 1.
func scaleRows() []scaleRow {
	return slices.Concat(restartRows(), failureRows(), dataRows(), []scaleRow{
		{run: (*site).manyDisks, lines: []scaleLine{
			{"traffic of `dog vdi list NAME` beside 2000 volumes", "that of one volume"},
			{"`nbdinfo --list` with 5000 volumes", "lists all"},
		}},
		{run: (*site).rollingRestart, lines: []scaleLine{
			{"guests that verify, in the worst second of a rolling restart of six nodes with 100 000 objects each", ""},
			{"the duration of that restart", ""},
		}},
	})
}

// parseRows returns the numbers in a list such as "1,3-5". An empty list stands for all.
func parseRows(list string) (rows []int, err error) {
	count := len(scaleRows())
	if list == "" {
		list = fmt.Sprint("1-", count)
	}
	for part := range strings.SplitSeq(list, ",") {
		from, to, isRange := strings.Cut(part, "-")
		if !isRange {
			to = from
		}
		first, _ := strconv.Atoi(from)
		last, _ := strconv.Atoi(to)
		if first < 1 || last < first || last > count {
			return nil, fmt.Errorf("-rows %s: want numbers or ranges from 1 to %d, such as 1,3-5", list, count)
		}
		for ; first <= last; first++ {
			rows = append(rows, first)
		}
	}
	return rows, nil
}

// runScale runs the chosen experiments for each subject in turn, and returns their table.
func runScale(t *bench, cfg config) string {
	var b strings.Builder
	if cfg.shrink > 1 {
		fmt.Fprintf(&b, "All sizes and counts are divided by %d.\n\n", cfg.shrink)
	}
	b.WriteString("| row | three copies, gossip, NBD |")
	for _, s := range cfg.subject {
		fmt.Fprintf(&b, " %s |", s.name)
	}
	b.WriteString(" wanted |\n|---|---|---|" + strings.Repeat("---|", len(cfg.subject)) + "\n")
	for _, number := range cfg.rows {
		row := scaleRows()[number-1]
		var columns [][]string
		for _, s := range cfg.subject {
			began := time.Now()
			columns = append(columns, row.measure(t, cfg, s))
			t.Logf("row %d, %s, after %v: %s", number, s.name, time.Since(began).Round(time.Second), strings.Join(columns[len(columns)-1], "; "))
		}
		for i, line := range row.lines {
			fmt.Fprintf(&b, "| %d | %s |", number, line.what)
			for _, values := range columns {
				fmt.Fprintf(&b, " %s |", values[i])
			}
			fmt.Fprintf(&b, " %s |\n", line.wanted)
		}
	}
	return b.String()
}

// measure runs the experiment on a cluster of its own. A failure is a result like any other, because
// an earlier build may not cope with these sizes.
func (row scaleRow) measure(t *bench, cfg config, s subject) []string {
	if s.name == "C" && !row.withC || t.ctx.Err() != nil {
		return slices.Repeat([]string{"-"}, len(row.lines))
	}
	values := slices.Repeat([]string{"failed"}, len(row.lines))
	one := &bench{ctx: t.ctx, exit: runtime.Goexit}
	cfg.subject = []subject{s}
	done := make(chan struct{})
	go func() {
		defer close(done)
		defer one.finish()
		values = row.run(&site{t: one, cfg: cfg})
	}()
	<-done
	return values
}

func seconds(d time.Duration) string { return fmt.Sprintf("%.2f s", d.Seconds()) }

func mebibytes(n int64) string { return fmt.Sprintf("%.2f MiB", float64(n)/(1<<20)) }

func percent(part, whole float64) string { return fmt.Sprintf("%.1f %%", 100*part/whole) }
