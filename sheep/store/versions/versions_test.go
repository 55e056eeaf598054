package versions_test

import (
	"bytes"
	"testing"

	"sheepdog/sheep"
	"sheepdog/sheep/store/versions"
)

type journal struct{ last, durable uint64 }

func (j *journal) Last() uint64    { return j.last }
func (j *journal) Durable() uint64 { return j.durable }
func (j *journal) append() error   { j.last++; return nil }

var id = sheep.DataObject(1, 0)

func numbered(generation sheep.Generation, n, oldest uint64) sheep.Ref {
	return sheep.Ref{ID: id, Epoch: 3, Generation: generation, Number: sheep.WriteNumber{Run: 1, N: n, Oldest: oldest}}
}

func started() (*versions.Table, *journal) {
	table, j := versions.New(), new(journal)
	table.Start(j)
	return table, j
}

func TestAVersionHasNoGap(t *testing.T) {
	table, _ := started()
	for _, step := range []struct {
		name    string
		ref     sheep.Ref
		durable bool
		want    uint64
		mustLog bool
	}{
		{"a deferred write", numbered(1, 5, 5), false, 5, false},
		{"a durable one that has overtaken another", numbered(1, 7, 6), true, 5, false},
		{"the deferred one that closes the gap", numbered(1, 6, 6), false, 7, true},
		{"one after a gap that stays", numbered(1, 9, 8), false, 7, false},
		{"one of the next series", numbered(1, 20, 20), true, 20, true},
		{"a late one of the series before", numbered(1, 8, 8), true, 0, false},
		{"one that has overtaken another again", numbered(1, 22, 21), true, 20, false},
		{"one of the next owner", numbered(2, 21, 21), false, 21, false},
	} {
		if e, mustLog := table.Take(step.ref, false, step.durable); e.Version.N != step.want || mustLog != step.mustLog {
			t.Errorf("%s: got version %d, to log: %t; want %d, %t", step.name, e.Version.N, mustLog, step.want, step.mustLog)
		}
	}
}

func TestAVersionCountsOnlyWithTheRecordsBeforeIt(t *testing.T) {
	table, j := started()
	table.Take(numbered(1, 1, 1), false, false)
	j.last++
	early := table.Due(1)
	table.Take(numbered(1, 2, 2), false, false)
	if err := table.Log(early, j.append); err != nil || table.Of(id).Version.N != 0 {
		t.Errorf("before the commit the entry is %+v: %v", table.Of(id), err)
	}
	late := table.AllDue()
	if len(late) != 1 || table.Log(late, j.append) != nil || table.Log(early, j.append) != nil {
		t.Fatalf("after a flush and a write these are due: %+v", late)
	}
	if j.durable = j.last; table.Of(id).Version.N != 2 || len(table.AllDue()) > 0 {
		t.Errorf("the entry is %+v, and these are due: %+v", table.Of(id), table.AllDue())
	}
}

// All holders must find the same evidence, whenever they ask.
func TestAnEntryFromBeforeTheStartOutlastsAgeingAndRepeatedRemovals(t *testing.T) {
	removal := versions.Entry{ID: id, Epoch: 3, Removed: true, Version: sheep.CopyVersion{Run: 1, Generation: 1, N: 4}}
	table := versions.New()
	if err := table.Replay(versions.Append(nil, []versions.Entry{removal})); err != nil {
		t.Fatal(err)
	}
	table.Start(new(journal))
	none := func(sheep.ObjectID) bool { return false }
	table.Age(none)
	table.Age(none)
	if table.Removed(id, 3); table.Of(id) != removal {
		t.Errorf("got %+v, want %+v", table.Of(id), removal)
	}
	table.Take(numbered(2, 1, 1), false, false)
	table.Healed(none)
	if table.Age(none); len(table.AllDue()) != 1 {
		t.Error("an entry of this run is gone before a whole period has passed")
	}
	if table.Age(none); len(table.All())+len(table.AllDue()) > 0 {
		t.Error("an entry of this run has outlasted a whole period")
	}
}

func FuzzDecode(f *testing.F) {
	f.Add(versions.Append(nil, []versions.Entry{{ID: id, Epoch: 3, Removed: true}}))
	f.Fuzz(func(t *testing.T, in []byte) {
		if entries, err := versions.Decode(in); err == nil && !bytes.Equal(versions.Append(nil, entries), in) {
			t.Errorf("%+v does not come from %x", entries, in)
		}
	})
}
