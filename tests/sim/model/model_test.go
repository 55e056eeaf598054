package model_test

import (
	"errors"
	"strconv"
	"strings"
	"testing"

	"sheepdog/tests/sim/model"
)

// play runs a script on a disk of one cell, and returns the first step that the model refuses.
// A step is a client, a verb and a value: "a write 1". The value 0 zeroes the cell.
func play(script string) (refused string) {
	d := model.NewDisk(1)
	clients := map[string]*model.Client{"a": d.NewClient(), "b": d.NewClient()}
	for step := range strings.SplitSeq(script, ", ") {
		words := append(strings.Fields(step), "", "")
		n, _ := strconv.Atoi(words[2])
		c, values := clients[words[0]], []model.Value{model.Value(n)}
		var err error
		switch words[1] {
		case "":
			d.Crash()
		case "lock":
			c.Lock()
		case "doubt":
			d.Doubt()
		case "write", "fua":
			err = c.Change(0, values, words[1] == "fua").Done()
		case "abandon":
			c.Change(0, values, false).GiveUp()
		case "flush":
			c.Flush().Done()
		case "loss":
			err = c.Flush().Lost()
		case "detach":
			c.Detach()
		case "read":
			r := d.Read()
			r.Done()
			err = r.Found(0, values[0])
		}
		if err != nil {
			return step
		}
	}
	return ""
}

func TestTheModelAcceptsWhatIsPromised(t *testing.T) {
	for name, script := range map[string]string{
		"a crash undoes an unflushed write":            "a fua 1, a write 2, crash, a read 1",
		"a doubt makes a flush report a loss":          "a write 1, a doubt, a loss",
		"a lock makes a client a writer":               "a lock, crash, a loss",
		"a flush covers no other client":               "a write 1, b flush, crash, a read 0",
		"a flush does not cover what was reported":     "a write 1, crash, a loss, a flush, a read 0",
		"an abandoned write happens late":              "a abandon 1, a read 0, a read 1",
		"one client ends no write of another":          "a abandon 1, b fua 2, b read 1",
		"an abandoned write never happens":             "a abandon 1, a flush, a read 0",
		"a zeroing is not mistaken for the empty disk": "a fua 1, a fua 0, a read 0",
	} {
		if step := play(script); step != "" {
			t.Errorf("%s: the model refuses %q of %q", name, step, script)
		}
	}
}

func TestTheModelRefusesWhatIsNot(t *testing.T) {
	for name, script := range map[string]string{
		"a value that nobody wrote":           "a read 1",
		"a loss without a crash":              "a write 1, a read 0",
		"a loss after a doubt":                "a write 1, a doubt, a loss, a read 0",
		"a loss after the crash":              "crash, a write 1, a read 0",
		"the loss of a write with FUA":        "a fua 1, crash, a read 0",
		"the loss of a flushed write":         "a write 1, a flush, crash, a read 0",
		"a flush that succeeds over a loss":   "a write 1, b write 2, crash, b loss, a flush, a read 0",
		"a late write":                        "a abandon 1, a write 2, a read 1",
		"a late write of the former client":   "a abandon 1, a detach, b write 2, b read 1",
		"a write and then its absence":        "a abandon 1, b read 1, b read 0",
		"a report of a loss without a crash":  "a write 1, a loss",
		"a report of another client's loss":   "a write 1, crash, b loss",
		"a write of a client that is fenced":  "a detach, a write 1",
		"a late write of a fenced client":     "a abandon 1, a detach, b read 0, b read 1",
		"the effect of a write after a fence": "a detach, a abandon 1, b read 1",
	} {
		if step := play(script); step == "" || !strings.HasSuffix(script, step) {
			t.Errorf("%s: the model refuses %q of %q, want the last step", name, step, script)
		}
	}
}

// A trim is not atomic for a read that overlaps it. Each cell changes once all the same.
func TestAReadDuringATrimMaySeeSomeCellsZeroed(t *testing.T) {
	d := model.NewDisk(2)
	c := d.NewClient()
	read := func(first, second model.Value) error {
		r := d.Read()
		r.Done()
		return errors.Join(r.Found(0, first), r.Found(1, second))
	}
	written := c.Change(0, []model.Value{1, 1}, true).Done()
	c.Change(0, []model.Value{0, 0}, true)
	if err := errors.Join(written, read(0, 1), read(0, 1), read(0, 0)); err != nil {
		t.Error(err)
	}
	if read(0, 1) == nil {
		t.Error("the model accepts a cell that is zeroed and then old again")
	}
}
