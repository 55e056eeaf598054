// Bench measures a cluster of three sheep on this machine.
//
// Each case uses the native protocol, on a disk that is filled with non-zero bytes.
// The table compares it with a plain file on the same disk, under the same rule of
// durability. If C_SHEEP and C_DOG name its programs, it also measures C Sheepdog.
// Only the ratios within one run are comparable.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"sheepdog/sheep/rpc/auth"
	"sheepdog/tests/lib/harness"
)

// A config is what the flags say.
type config struct {
	size    int64
	time    time.Duration
	rounds  int
	copies  []int
	only    string
	nbd     bool
	vhost   bool
	nvme    bool
	cache   bool
	erasure bool
	rebuild bool
	growth  bool
	objects int64
	sheepfs bool
	scale   bool
	rows    []int
	shrink  int64
	million bool
	report  string
	machine string
	date    string
	subject []subject
}

// A subject is one implementation to measure.
type subject struct{ name, sheep, dog string }

func main() {
	os.Setenv(auth.FileVariable, auth.NoFile)                                           // the clusters are not this machine's
	if len(os.Args) == 4 && (os.Args[1] == serveLoopback || os.Args[1] == serveEmpty) { // as runSheepfs calls it
		if err := serveFiles(os.Args[1], os.Args[2], os.Args[3]); err != nil {
			fmt.Fprintln(os.Stderr, "bench:", err)
			os.Exit(1)
		}
		return
	}
	cfg, err := parse()
	if err != nil {
		fmt.Fprintln(os.Stderr, "bench:", err)
		os.Exit(2)
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	t := &bench{ctx: ctx}
	var table string
	switch {
	case cfg.scale:
		table = runScale(t, cfg)
	case cfg.nbd:
		table = runNBD(t, cfg)
	case cfg.vhost:
		table = vhostUserDoor().run(t, cfg)
	case cfg.nvme:
		table = nvmeDoor().run(t, cfg)
	case cfg.cache:
		table = runCache(t, cfg)
	case cfg.erasure:
		table = runErasure(t, cfg)
	case cfg.growth:
		table = runGrowth(t, cfg)
	case cfg.rebuild:
		table = runRebuild(t, cfg)
	case cfg.sheepfs:
		table = runSheepfs(t, cfg)
	default:
		table = run(t, cfg).table()
	}
	t.finish()
	stop()
	if t.failed {
		os.Exit(1)
	}
	fmt.Print("\n", table)
	if cfg.report != "" {
		if err := write(cfg, table); err != nil {
			fmt.Fprintln(os.Stderr, "bench:", err)
			os.Exit(1)
		}
	}
}

func parse() (cfg config, err error) {
	mib := flag.Int64("size", 128, "size of the disk in MiB")
	flag.DurationVar(&cfg.time, "time", 2*time.Second, "how long each case runs")
	flag.IntVar(&cfg.rounds, "rounds", 3, "how often each case runs; the figure in the middle counts")
	copies := flag.String("copies", "1,3", "numbers of copies, separated by commas")
	flag.StringVar(&cfg.only, "only", "", "run only the cases whose name contains this")
	flag.BoolVar(&cfg.nbd, "nbd", false, "measure NBD beside nbdkit and qemu-nbd instead of the native protocol")
	flag.BoolVar(&cfg.vhost, "vhost-user", false, "measure vhost-user-blk beside NBD over a UNIX socket instead")
	flag.BoolVar(&cfg.nvme, "nvme", false, "measure NVMe/TCP beside NBD over TCP instead")
	flag.BoolVar(&cfg.cache, "cache", false, "measure the object cache beside no cache and qemu-nbd instead")
	flag.BoolVar(&cfg.erasure, "erasure", false, "measure 4:2 beside three copies on six nodes instead")
	flag.BoolVar(&cfg.growth, "growth", false, "measure how costs grow with size, objects, disks and snapshots instead")
	flag.Int64Var(&cfg.objects, "objects", 20_000, "objects of the large disk of -growth")
	flag.BoolVar(&cfg.rebuild, "rebuild", false, "measure what clients feel while a node that lost its disk recovers")
	flag.BoolVar(&cfg.sheepfs, "sheepfs", false, "measure a mount of sheepfs beside the client library instead")
	flag.BoolVar(&cfg.scale, "scale", false, "measure restarts, failures and the data path at real sizes instead; needs root")
	rows := flag.String("rows", "", "the rows of -scale to measure, such as 1,3-5 (default all)")
	flag.Int64Var(&cfg.shrink, "shrink", 1, "divide the sizes and counts of -scale by this")
	flag.BoolVar(&cfg.million, "million", false, "row 5 of -scale goes on to a million objects, which take 12 GiB")
	flag.StringVar(&cfg.report, "report", "", "file to write the table into, between its markers")
	flag.StringVar(&cfg.machine, "machine", "", "what the report says about the machine")
	flag.StringVar(&cfg.date, "date", time.Now().Format(time.DateOnly), "what the report says about the date")
	sheep := flag.String("sheep", "bin/sheep", "the daemon to measure")
	dog := flag.String("dog", "bin/dog", "its administration program")
	base := flag.String("base", "", "directory with the sheep and dog of an earlier build, to measure beside this one")
	flag.Parse()
	cfg.size = *mib << 20
	if cfg.rounds < 1 || cfg.size < 1<<20 || cfg.shrink < 1 {
		return cfg, errors.New("-rounds, -size and -shrink must be at least 1")
	}
	if cfg.rows, err = parseRows(*rows); err != nil {
		return cfg, err
	}
	if cfg.objects < 200 {
		return cfg, errors.New("-objects must be at least 200")
	}
	for f := range strings.SplitSeq(*copies, ",") {
		n, err := strconv.Atoi(f)
		if err != nil || n < 1 || n > 3 {
			return cfg, fmt.Errorf("-copies %s: want numbers from 1 to 3", *copies)
		}
		cfg.copies = append(cfg.copies, n)
	}
	cfg.subject, err = subjects(*sheep, *dog, *base)
	return cfg, err
}

// subjects returns this build, the one in the directory base if there is one, and C Sheepdog if the
// environment names it.
func subjects(sheep, dog, base string) ([]subject, error) {
	all := []subject{{"Go", sheep, dog}}
	if base != "" {
		all = append(all, subject{"base", filepath.Join(base, "sheep"), filepath.Join(base, "dog")})
	}
	if c, d := os.Getenv("C_SHEEP"), os.Getenv("C_DOG"); c != "" && d != "" {
		all = append(all, subject{"C", c, d})
	}
	for i := range all {
		for _, p := range []*string{&all[i].sheep, &all[i].dog} {
			abs, err := filepath.Abs(*p)
			if err == nil {
				_, err = os.Stat(abs)
			}
			if err != nil {
				return nil, err
			}
			*p = abs
		}
	}
	return all, nil
}

// A bench implements harness.TB outside of a test.
type bench struct {
	ctx     context.Context
	cleanup []func()
	failed  bool
	exit    func() // ends the work after Fatal, and leaves finish to the caller; nil ends the program
}

var _ harness.TB = (*bench)(nil)

func (b *bench) Helper()                  {}
func (b *bench) Cleanup(fn func())        { b.cleanup = append(b.cleanup, fn) }
func (b *bench) Context() context.Context { return b.ctx }
func (b *bench) Failed() bool             { return b.failed }

func (b *bench) Logf(format string, args ...any) { fmt.Fprintf(os.Stderr, format+"\n", args...) }

func (b *bench) Error(args ...any) {
	fmt.Fprintln(os.Stderr, args...)
	b.failed = true
}

func (b *bench) Errorf(format string, args ...any) { b.Error(fmt.Sprintf(format, args...)) }

func (b *bench) Fatal(args ...any) {
	b.Error(args...)
	if b.exit != nil {
		b.exit()
	}
	b.finish()
	os.Exit(1)
}

func (b *bench) Fatalf(format string, args ...any) { b.Fatal(fmt.Sprintf(format, args...)) }
func (b *bench) Skipf(format string, args ...any)  { b.Fatalf(format, args...) }

// finish undoes what the harness has set up, last things first.
func (b *bench) finish() {
	for len(b.cleanup) > 0 {
		last := b.cleanup[len(b.cleanup)-1]
		b.cleanup = b.cleanup[:len(b.cleanup)-1]
		last()
	}
}

// The table of a report stands between these lines.
const begin, end = "<!-- begin of the table that make bench writes -->\n", "<!-- end of the table -->\n"

// write replaces the table in the report.
func write(cfg config, table string) error {
	old, err := os.ReadFile(cfg.report)
	if err != nil {
		return err
	}
	before, rest, ok := strings.Cut(string(old), begin)
	_, after, ok2 := strings.Cut(rest, end)
	if !ok || !ok2 {
		return fmt.Errorf("%s has no place for the table", cfg.report)
	}
	head := fmt.Sprintf("Measured on %s, %s; a disk of %d MiB; each case ran %d times for %v, and the figure in the middle counts.\n\n", cfg.date, cfg.machine, cfg.size>>20, cfg.rounds, cfg.time)
	if cfg.scale {
		head = fmt.Sprintf("Measured on %s, %s.\n\n", cfg.date, cfg.machine)
	}
	return os.WriteFile(cfg.report, []byte(before+begin+head+table+end+after), 0o644)
}
