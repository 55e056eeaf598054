package strips_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/node"
	"sheepdog/sheep/rpc"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/store"
)

func wantError(t *testing.T, got, want error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Fatalf("got %v, want %v", got, want)
	}
}

func TestUnalignedAndOverlappingWritesFollowAModel(t *testing.T) {
	for policy, stores := range map[string]int{"2:1": 3, "4:2": 6, "8:3": 11, "16:1": 17} {
		t.Run(policy, func(t *testing.T) {
			withDisk(t, stores, policy, func(t *testing.T, d *disk) {
				rng, model, host := rand.New(rand.NewPCG(1, 2)), make([]byte, objectSize), d.gateway.Host()
				for i := range 200 {
					off, n := rng.Uint32N(4000), 1+rng.Uint32N(2000)
					w := sheep.Write{Off: off, Data: noise(byte(i), int(n)), Create: i%60 == 0}
					if w.Create {
						_ = host.Remove(t.Context(), d.ref) // the first time there is no object
						clear(model)
					} else if i%4 == 0 {
						w.Data, w.Zero = nil, n
					}
					clear(model[off : off+n])
					copy(model[off:], w.Data)
					check(t, host.Write(t.Context(), d.ref, &w))
					got, at := make([]byte, 1+rng.IntN(6000)), rng.Uint32N(1000)
					check(t, host.Read(t.Context(), d.ref, got, at))
					if !bytes.Equal(got, model[at:][:len(got)]) {
						t.Fatalf("after write %d, %d bytes at %d differ from the model", i, len(got), at)
					}
				}
				d.wantRebuilt(d.ref.ID, 0)
				d.wantContent(model)
			})
		})
	}
}

func TestWritesToPartsOfOneStripeDoNotUndoEachOther(t *testing.T) {
	withDisk(t, 3, "2:1", func(t *testing.T, d *disk) {
		want := d.fill(1)
		copy(want, noise(2, sheep.StripeSize))
		var wg sync.WaitGroup
		for off := uint32(0); off < sheep.StripeSize; off += 32 {
			wg.Go(func() {
				if err := d.write(sheep.Write{Off: off, Data: want[off : off+32]}); err != nil {
					t.Error(err)
				}
			})
		}
		wg.Wait()
		d.wantContent(want)
	})
}

// C Sheepdog leaves the parity alone when it writes with a zone too few, and returns wrong
// bytes after the second loss.
func TestTwoLossesWithAWriteBetweenThem(t *testing.T) {
	withDisk(t, 4, "2:2", func(t *testing.T, d *disk) {
		d.fill(1)
		holders := d.holders()
		holders[3].Crash()
		d.AwaitRecovery()
		want := d.fill(2)
		holders[1].Crash()
		d.AwaitRecovery()
		d.wantContent(want)
		d.startAll()
		d.AwaitRecovery()
		holders[0].Crash()
		holders[2].Crash()
		d.wantContent(want)
	})
}

func TestATornWriteEndsWhollyOldOrWhollyNew(t *testing.T) {
	for reached := 1; reached < 6; reached++ {
		t.Run(fmt.Sprint(reached, " of 6 strips"), func(t *testing.T) {
			withDisk(t, 6, "4:2", func(t *testing.T, d *disk) {
				want, w := d.fill(1), sheep.Write{Off: 8192, Data: noise(2, 4096), Durable: true}
				d.interrupt(d.holders()[reached:], func() error { return d.write(w) })
				if reached >= 4 {
					copy(want[w.Off:], w.Data)
				}
				d.wantContent(want)
				d.wantRebuilt(d.ref.ID, 0)
			})
		})
	}
}

func TestHalfACreationOrRemovalLeavesNothing(t *testing.T) {
	withDisk(t, 6, "4:2", func(t *testing.T, d *disk) {
		d.fill(1)
		cut := d.holders()[3:]
		d.interrupt(cut, d.remove)
		d.awaitStrips(0)
		d.fill(2) // so that the gateway owns the disk again
		check(t, d.remove())
		d.interrupt(cut, func() error { return d.write(sheep.Write{Data: noise(3, 4096), Create: true}) })
		d.awaitStrips(0)
		_, err := d.read()
		wantError(t, err, sheep.ErrNoObject)
	})
}

func TestStaleStripsAreNeverDecoded(t *testing.T) {
	withDisk(t, 4, "2:2", func(t *testing.T, d *disk) {
		check(t, d.gateway.Admin().SetMinParity(t.Context(), 0))
		d.fill(1)
		holders := d.holders()
		holders[0].Stop()
		holders[1].Stop()
		want := d.fill(2)
		holders[3].Stop()
		holders[0].Start()
		holders[1].Start()
		_, err := d.read() // two old strips and a new one
		wantError(t, err, context.DeadlineExceeded)
		holders[2].Stop()
		_, err = d.read() // no present node knows of the write
		wantError(t, err, context.DeadlineExceeded)
		holders[2].Start()
		holders[3].Start()
		d.wantContent(want)
	})
}

func TestStripsOfARemovedObjectDoNotBringItBack(t *testing.T) {
	withDisk(t, 4, "2:2", func(t *testing.T, d *disk) {
		d.fill(1)
		for _, m := range d.holders()[:2] {
			m.Stop()
		}
		d.AwaitRecovery() // or recovery may finish the removal first
		check(t, d.remove())
		d.startAll()
		d.awaitStrips(0)
	})
}

func TestTooFewZones(t *testing.T) {
	withDisk(t, 6, "4:2", func(t *testing.T, d *disk) {
		want := d.fill(1)
		same := sheep.Write{Data: want[:512], Durable: true}
		holders := d.holders()
		for _, m := range holders[:3] {
			m.Stop()
		}
		time.Sleep(time.Minute) // recovery does what it can
		_, err := d.read()
		wantError(t, err, sheep.ErrHalt)
		wantError(t, d.write(same), sheep.ErrHalt)

		holders[0].Start()
		d.wantContent(want)
		wantError(t, d.write(same), context.DeadlineExceeded) // no zone for parity
		holders[1].Start()
		check(t, d.write(same))
		holders[2].Start()
		d.AwaitRecovery()
		d.wantRebuilt(d.ref.ID, 0)
		d.wantContent(want)
	})
}

func TestTheLossOfANodeMovesOneStrip(t *testing.T) {
	withDisk(t, 7, "4:2", func(t *testing.T, d *disk) {
		want := d.fill(1)
		before := d.holders()
		before[0].Crash()
		d.awaitStrips(6)
		after := d.holders()
		if !slices.Equal(after[1:], before[1:]) {
			t.Error("a surviving node has changed its strip")
		}
		before[0].Start()
		d.Until("the purge of the surplus strip", func(context.Context) error {
			if after[0].Store().Has(d.ref.ID) {
				return errors.New("it is still there")
			}
			return nil
		})
		d.wantContent(want)
	})
}

func TestAShortAbsenceRebuildsNothing(t *testing.T) {
	withDisk(t, 7, "4:2", func(t *testing.T, d *disk) {
		want := d.fill(1)
		m := d.holders()[1]
		before, err := m.Store().Stat(d.ref.ID)
		check(t, err)
		m.Stop()
		d.wantContent(want)
		time.Sleep(time.Minute)
		d.awaitStrips(5)
		m.Start()
		d.AwaitRecovery()
		if after, _ := m.Store().Stat(d.ref.ID); after != before {
			t.Errorf("the strip was %+v and is %+v", before, after)
		}
	}, func(cfg *node.Config) { cfg.Defaults.HealDelay = time.Hour })
}

func TestAReadRacesASlowStrip(t *testing.T) {
	withDisk(t, 6, "4:2", func(t *testing.T, d *disk) {
		want := d.fill(1)
		for _, m := range d.holders()[1:3] {
			d.Stall(m, d.gateway, 3*time.Second)
		}
		began := time.Now()
		d.wantContent(want)
		if took := time.Since(began); took > time.Second {
			t.Errorf("the read took %v", took)
		}
	})
}

func TestAReadHealsAMissingStrip(t *testing.T) {
	withDisk(t, 3, "2:1", func(t *testing.T, d *disk) {
		want := d.fill(1)
		d.holders()[0].DropCopy(d.ref.ID)
		d.wantContent(want)
		d.awaitStrips(3)
		for _, m := range d.holders()[:2] {
			m.DropCopy(d.ref.ID)
		}
		_, err := d.read()
		wantError(t, err, sheep.ErrIO)
		d.awaitStrips(1)
		_, _, err = d.gateway.Admin().Do(t.Context(), remote.Request{Op: proto.OpAcceptLoss, Body: proto.ObjectBody{ID: d.ref.ID}.Body()})
		check(t, err)
		d.wantContent(make([]byte, objectSize))
	})
}

// falsify flips a byte of a strip so that the store's own checksums see nothing.
func (d *disk) falsify(index int) {
	d.t.Helper()
	s, p := d.holders()[index].Store(), make([]byte, objectSize/int(d.policy.Data))
	label, err := s.ReadStrip(d.ref.ID, uint32(len(p)), sheep.StripVersion{}, p, 0)
	check(d.t, err)
	p[1000*index] ^= 0x10
	check(d.t, s.Install(d.t.Context(), store.Copy{ID: d.ref.ID, Size: uint32(len(p)), Epoch: 1, Strip: &label}, func(w io.WriterAt) error {
		_, err := w.WriteAt(p, 0)
		return err
	}))
}

func TestParityFindsEachWrongStrip(t *testing.T) {
	withDisk(t, 6, "4:2", func(t *testing.T, d *disk) {
		want := d.fill(1)
		for index := range 6 {
			d.falsify(index)
			d.wantRebuilt(d.ref.ID, 1<<index)
			d.wantContent(want)
		}
	})
}

func TestDamageInAllStripsIsRepairedUnlessItMeets(t *testing.T) {
	withDisk(t, 3, "2:1", func(t *testing.T, d *disk) {
		want := d.fill(1)
		damage := func(offsets ...int64) {
			for i, m := range d.holders() {
				m.Disk.Corrupt(fmt.Sprintf("obj/%v_%d", d.ref.ID, i), offsets[i], 1)
			}
		}
		damage(0, 40_000, 80_000)
		d.wantContent(want)
		_, err := d.gateway.Admin().CheckStrips(t.Context(), d.ref.ID, d.policy)
		check(t, err)
		d.AwaitRecovery()
		d.wantRebuilt(d.ref.ID, 0)

		damage(0, 0, 80_000)
		_, err = d.read()
		wantError(t, err, sheep.ErrIO)
	})
}

func TestOneParityStripOverwritesNothingByGuess(t *testing.T) {
	withDisk(t, 3, "2:1", func(t *testing.T, d *disk) {
		want := d.fill(1)
		d.falsify(2)
		m, err := d.gateway.Admin().CheckStrips(t.Context(), d.ref.ID, d.policy)
		check(t, err)
		wantError(t, m.Result.Err(), sheep.ErrIO)
		d.wantContent(want)
	})
}

func TestAFlushReportsWritesThatTooFewStripsHave(t *testing.T) {
	withDisk(t, 3, "2:1", func(t *testing.T, d *disk) {
		want := d.fill(1)
		wantError(t, d.do(func(ctx context.Context, o *rpc.Objects) error {
			check(t, o.Write(ctx, d.ref, &sheep.Write{Data: noise(2, 512)}))
			holders := d.holders()
			d.Stall(d.gateway, holders[1], time.Second) // no flush slips in between the crashes
			d.Stall(holders[2], holders[1], time.Second)
			holders[0].Crash()
			holders[1].Crash()
			d.startAll()
			return o.Flush(ctx, d.ref.ID.VDI())
		}), sheep.ErrIO)
		d.wantContent(want)
	})
}

func TestStagedWritesReachTheFiles(t *testing.T) {
	withDisk(t, 3, "2:1", func(t *testing.T, d *disk) {
		d.fill(1)
		for what, event := range map[string]func(){
			"a second":          func() { time.Sleep(1100 * time.Millisecond) },
			"a clean stop":      func() { d.gateway.Stop() },
			"a gateway's crash": func() { d.gateway.Crash(); d.AwaitRecovery() },
		} {
			check(t, d.write(sheep.Write{Data: noise(2, 512)}))
			event()
			d.hangUp()
			for _, m := range d.holders() {
				if len(m.Store().Staging()) > 0 {
					t.Errorf("%v has staged writes after %s", m.Config.Addr, what)
				}
			}
			d.startAll()
		}
	})
}
