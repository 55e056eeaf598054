package scrub_test

import (
	"slices"
	"testing"
	"time"

	"sheepdog/recovery/scrub"
	"sheepdog/sheep"
	"sheepdog/sheep/rpc/report"
)

func TestScrubRebuildsStripsAndListsWhatIsBeyondRepair(t *testing.T) {
	withNodes(t, scrub.Config{Every: every}, func(t *testing.T, f *fixture) {
		coded := sheep.VDI{ID: 8, Name: "coded", Policy: sheep.Policy{Data: 2, Parity: 1}, BlockShift: disk.BlockShift}
		parts := f.Machines[0].Parts()
		f.must(parts.Cluster.VDITable().AddVDI(t.Context(), 0, coded, true))
		create := func(ref sheep.Ref) {
			f.must(parts.Fanout.Write(t.Context(), ref, &sheep.Write{Data: []byte("data"), Create: true}))
		}
		var refs [3]sheep.Ref // object i loses i strips
		for i := range refs {
			refs[i] = coded.Ref(sheep.DataObject(coded.ID, uint32(i)))
			create(refs[i])
			for _, m := range f.Holders(refs[i])[3-i:] {
				m.DropCopy(refs[i].ID)
			}
		}
		time.Sleep(onePass)
		got, listed := f.findings()
		if want := (report.ScrubPass{Compared: objects + 3, Differing: 2, Repaired: 1}); got != want || !slices.Equal(listed, []sheep.ObjectID{refs[2].ID}) {
			t.Errorf("got %+v and the list %v, want %+v and %v", got, listed, want, refs[2].ID)
		}
		if !f.Holders(refs[1])[2].Store().Has(refs[1].ID) {
			t.Error("the lost strip is not rebuilt")
		}
		create(refs[2])
		time.Sleep(time.Minute)
		if _, listed := f.findings(); len(listed) > 0 {
			t.Errorf("%v is still listed after it was made anew", listed)
		}
	})
}
