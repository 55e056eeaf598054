package strips_test

import (
	"bytes"
	"testing"

	"sheepdog/sheep"
)

// Either half of a 2:2 object can be decoded. One half loses a deferred write, the other
// flushes it and leaves, and the first returns.
func TestStandInsDoNotVouchForStripsThatLostWrites(t *testing.T) {
	withDisk(t, 6, "2:2", func(t *testing.T, d *disk) {
		d.fill(1)
		check(t, d.gateway.Parts().Cluster.Recovery().SetRecovery(t.Context(), false))
		holders, w := d.holders(), sheep.Write{Data: noise(2, 4096)}
		check(t, d.write(sheep.Write{Data: noise(3, 4096), Durable: true}))
		check(t, d.write(w))
		holders[2].Crash()
		holders[3].Crash()
		check(t, d.gateway.Parts().Fanout.Flush(t.Context(), d.ref.ID.VDI()))
		holders[0].Crash()
		holders[1].Crash()
		holders[2].Start()
		holders[3].Start()
		if p, err := d.read(); err == nil && !bytes.HasPrefix(p, w.Data) {
			t.Error("a read shows the data from before the flush")
		}
		d.startAll()
		if p, err := d.read(); err != nil || !bytes.HasPrefix(p, w.Data) {
			t.Errorf("the flushed write is not there when all nodes are back; error %v", err)
		}
	})
}
