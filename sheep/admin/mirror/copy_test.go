package mirror_test

import (
	"bytes"
	"errors"
	"maps"
	"strings"
	"testing"

	"sheepdog/sheep"
	"sheepdog/sheep/admin"
	"sheepdog/sheep/admin/mirror"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/volume/blockdev"
)

// attackStaging tries each change of the staging volumes of b. It returns the number of these.
func (w *world) attackStaging() (n int) {
	ctx, volumes := w.Context(), w.b.client.Volumes()
	for _, v := range w.b.vdis() {
		if !strings.HasPrefix(v.Name, "mirror.") || v.IsSnapshot() {
			continue
		}
		n++
		disk := must(blockdev.Open(ctx, w.b.client.Remote().Host(), v.Name, "", 0, blockdev.Config{})) // takes no lock
		_, snapshotErr := w.b.client.Remote().NewVDI(ctx, v.Name, proto.VDIBody{SnapID: 1, Size: volumeSize})
		for what, err := range map[string]error{
			"a command": w.b.write(v.Name, 4096, 8192), "a write": disk.WriteAt(ctx, []byte("x"), 4096, true),
			"a resize": disk.Resize(ctx, 2*volumeSize), "an empty head": snapshotErr,
		} {
			if !errors.Is(err, sheep.ErrProtected) {
				w.Errorf("%s: got %v, want %v", what, err, sheep.ErrProtected)
			}
		}
		disk.Close(ctx)
		_, err := volumes.Label(ctx, admin.LabelRequest{Ref: admin.Ref{Name: v.Name}, Clear: true})
		w.wantCode("the removal of the labels", err, admin.Invalid)
	}
	return n
}

func TestNoClientChangesAStagingVolume(t *testing.T) {
	simulate(t, func(w *world) {
		attacks := 0
		w.answered = func() { attacks += w.attackStaging() } // between all steps of a round
		w.a.scribble()
		w.ok(w.a.round())
		w.wantEqual()
		must(w.b.Resync(w.Context(), "shop")) // the next round creates new ones
		w.ok(w.a.round())
		if w.wantEqual(); attacks == 0 {
			w.Error("the secondary has no staging volumes")
		}
	})
}

func TestTheCopyKeepsItsSizeAndItsRedundancy(t *testing.T) {
	simulate(t, func(w *world) {
		ctx, volumes, two := w.Context(), w.b.client.Volumes(), must(sheep.ParsePolicy("2"))
		_, err := volumes.Resize(ctx, "db", 2*volumeSize)
		w.wantCode("a resize", err, admin.InUse)
		_, err = volumes.Flatten(ctx, "db", nil)
		w.wantCode("a flattening", err, admin.InUse)
		_, err = must(volumes.PrepareConversion(ctx, "db", two)).Run(ctx, nil)
		w.wantCode("a conversion", err, admin.InUse)
		_, err = volumes.Delete(ctx, admin.DeleteRequest{Ref: admin.Ref{Name: "db"}, Force: true})
		w.wantCode("a deletion", err, admin.InUse)
		w.wantTidy(w.a, w.b)

		again := mirror.AddRequest{Name: "shop", Volumes: []string{"db", "log"}, Site: "b", Redundancy: two, Pace: mirror.Pace{Every: hourly().Every, Rate: 1 << 30}}
		_, err = w.a.Add(ctx, again)
		if w.wantCode("another redundancy", err, admin.InUse); w.a.status().Rate != 0 || w.b.status().Rate != 0 {
			w.Error("the refusal has changed the rate")
		}
		again.Redundancy = must(sheep.ParsePolicy("1"))
		if got := must(w.a.Add(ctx, again)); got.Rate != again.Rate {
			w.Errorf("the repetition gives %+v", got)
		}
	})
}

func TestACopyWithoutAPointIsNoVolumeOfZeroes(t *testing.T) {
	simulate(t, func(w *world) {
		ctx, archive := w.Context(), w.TempDir()
		must(w.a.client.Volumes().Create(ctx, admin.CreateRequest{Name: "new", Size: volumeSize}))
		w.breakLink(1, false)
		must(w.a.Add(ctx, mirror.AddRequest{Name: "new", Site: "b", Pace: hourly()}))
		_, err := w.b.client.Backups().Create(ctx, admin.BackupRequest{Archive: archive, Source: admin.Ref{Name: "new"}})
		w.wantCode("a backup", err, admin.Failed)
		must(w.b.client.Backups().Create(ctx, admin.BackupRequest{Archive: archive, Source: admin.Ref{Name: "db"}}))
		must(w.b.Remove(ctx, "new"))
		_, err = w.b.client.Volumes().Get(ctx, admin.Ref{Name: "new"})
		w.wantCode("the copy after the removal", err, admin.NotFound)
	})
}

func TestLabelsAndAttributesFollowThePrimary(t *testing.T) {
	simulate(t, func(w *world) {
		ctx, db := w.Context(), admin.Ref{Name: "db"}
		a, b := w.a.client.Volumes(), w.b.client.Volumes()
		want := func(labels string, attributes map[string][]byte) {
			w.Helper()
			got := must(must(b.Get(ctx, db)).Labels.With("", admin.MirrorLabel))
			if all := must(b.Attributes(ctx, "db")); string(got) != labels || !maps.EqualFunc(all, attributes, bytes.Equal) {
				w.Errorf("the copy has %q and %q, want %q and %q", got, all, labels, attributes)
			}
		}
		must(a.Label(ctx, admin.LabelRequest{Ref: db, Set: "app=shop,local/rack=1,tier=old"}))
		must(b.Label(ctx, admin.LabelRequest{Ref: db, Set: "local/backup=yes,stray=1"}))
		w.ok(errors.Join(a.SetAttribute(ctx, "db", "k\xff", []byte("v")), a.SetAttribute(ctx, "db", "gone", []byte("x")), w.a.round()))
		want("app=shop,local/backup=yes,tier=old", map[string][]byte{"k\xff": []byte("v"), "gone": []byte("x")})

		must(a.Label(ctx, admin.LabelRequest{Ref: db, Set: "tier=new", Remove: []string{"app"}}))
		must(a.DeleteAttribute(ctx, "db", "gone"))
		w.a.scribble()
		w.ok(errors.Join(a.SetAttribute(ctx, "db", "k\xff", []byte("w")), w.a.round()))
		w.replay()
		want("local/backup=yes,tier=new", map[string][]byte{"k\xff": []byte("w")})
	})
}
