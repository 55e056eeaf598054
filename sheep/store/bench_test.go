package store_test

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/store"
)

// BenchmarkWrite4K writes 4 KiB at a time into objects that exist.
func BenchmarkWrite4K(b *testing.B) {
	for _, durable := range []bool{false, true} {
		for _, parallel := range []int{1, 16} {
			b.Run(fmt.Sprintf("durable=%t/parallel=%d", durable, parallel), func(b *testing.B) {
				benchmarkWrite(b, durable, parallel)
			})
		}
	}
}

func benchmarkWrite(b *testing.B, durable bool, parallel int) {
	s, err := store.Open(b.TempDir()+"/store", store.Config{Reserve: 1})
	if err != nil {
		b.Fatal(err)
	}
	const objects = 64
	full := make([]byte, 1<<20)
	for i := range full {
		full[i] = byte(i) | 1
	}
	for i := range uint32(objects) {
		w := sheep.Write{Create: true, Data: full}
		c, err := s.Write(sheep.DataObject(1, i), 1<<20, 1, &w)
		if err == nil {
			err = c.Wait(b.Context())
		}
		if err != nil {
			b.Fatal(err)
		}
	}
	if err := s.FlushAll(b.Context()); err != nil {
		b.Fatal(err)
	}
	b.SetBytes(4096)
	b.ReportAllocs()
	b.SetParallelism(parallel)
	b.ResetTimer()
	before := cpu(b)
	var n atomic.Uint32
	b.RunParallel(func(pb *testing.PB) {
		w := sheep.Write{Data: full[:4096], Durable: durable}
		for pb.Next() {
			i := n.Add(1)
			w.Off = i / objects % 256 * 4096
			c, err := s.Write(sheep.DataObject(1, i%objects), 1<<20, 1, &w)
			if err == nil {
				err = c.Wait(b.Context())
			}
			if err != nil {
				b.Fatal(err)
			}
		}
	})
	b.StopTimer()
	reportCPU(b, before)
	if err := s.Close(true); err != nil {
		b.Fatal(err)
	}
}

// cpu returns the processor time that this process has used.
func cpu(b *testing.B) time.Duration {
	var u syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
		b.Fatal(err)
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// reportCPU reports the processor time of an operation, which says more than its
// duration if others use the machine.
func reportCPU(b *testing.B, before time.Duration) {
	b.ReportMetric(float64(cpu(b)-before)/float64(b.N), "cpu-ns/op")
}

// BenchmarkCreate makes objects of 4 MiB, with 4 KiB of data and with 4 MiB.
func BenchmarkCreate(b *testing.B) {
	for _, n := range []int{4 << 10, 4 << 20} {
		for _, parallel := range []int{1, 8} {
			b.Run(fmt.Sprintf("data=%d/parallel=%d", n, parallel), func(b *testing.B) {
				benchmarkCreate(b, n, parallel)
			})
		}
	}
}

func benchmarkCreate(b *testing.B, n, parallel int) {
	s, err := store.Open(b.TempDir()+"/store", store.Config{Reserve: 1})
	if err != nil {
		b.Fatal(err)
	}
	data := make([]byte, n)
	for i := range data {
		data[i] = byte(i) | 1
	}
	b.SetBytes(int64(n))
	b.SetParallelism(parallel)
	b.ResetTimer()
	var next atomic.Uint32
	b.RunParallel(func(pb *testing.PB) {
		w := sheep.Write{Create: true, Data: data}
		for pb.Next() {
			c, err := s.Write(sheep.DataObject(1, next.Add(1)), 4<<20, 1, &w)
			if err == nil {
				err = c.Wait(b.Context())
			}
			if err != nil {
				b.Fatal(err)
			}
		}
	})
	b.StopTimer()
	if err := s.Close(true); err != nil {
		b.Fatal(err)
	}
}

// BenchmarkManyObjects writes 4 KiB at a time, with a flush every 64 writes, into more
// objects than the store has descriptors, and into as many.
func BenchmarkManyObjects(b *testing.B) {
	const objects = 4500
	for _, handles := range []int{4096, objects} {
		b.Run(fmt.Sprintf("handles=%d", handles), func(b *testing.B) {
			benchmarkMany(b, objects, store.Config{Handles: handles, Reserve: 1})
		})
	}
}

func benchmarkMany(b *testing.B, objects uint32, cfg store.Config) {
	s, err := store.Open(b.TempDir()+"/store", cfg)
	if err != nil {
		b.Fatal(err)
	}
	data := bytes.Repeat([]byte("data"), 1024)
	write := func(i uint32, create bool) {
		w := sheep.Write{Create: create, Data: data}
		c, err := s.Write(sheep.DataObject(1, i), 4<<20, 1, &w)
		if err == nil {
			err = c.Wait(b.Context())
		}
		if err != nil {
			b.Error(err)
		}
	}
	var wg sync.WaitGroup
	for first := range uint32(32) { // they share the syncs of the journal
		wg.Go(func() {
			for i := first; i < objects; i += 32 {
				write(i, true)
			}
		})
	}
	wg.Wait()
	before := cpu(b)
	for n := 1; b.Loop(); n++ {
		write(rand.Uint32N(objects), false)
		if n%64 == 0 {
			if err := s.FlushAll(b.Context()); err != nil {
				b.Fatal(err)
			}
		}
	}
	reportCPU(b, before)
	if err := s.Close(true); err != nil {
		b.Fatal(err)
	}
}

// BenchmarkRemove removes objects, sixteen at a time as a deletion does: for good or to
// the trash, with writes that only the journal has made durable or without.
func BenchmarkRemove(b *testing.B) {
	for _, trash := range []bool{false, true} {
		for _, dirty := range []bool{false, true} {
			b.Run(fmt.Sprintf("trash=%t/dirty=%t", trash, dirty), func(b *testing.B) { benchmarkRemove(b, trash, dirty) })
		}
	}
}

func benchmarkRemove(b *testing.B, trash, dirty bool) {
	dir := b.TempDir() + "/store"
	s, err := store.Open(dir, store.Config{Reserve: 1})
	if err != nil {
		b.Fatal(err)
	}
	data := bytes.Repeat([]byte{1}, 4096)
	for i := range uint32(b.N) {
		if _, err := s.Write(sheep.DataObject(1, i), 4<<20, 1, &sheep.Write{Create: true, Data: data}); err != nil {
			b.Fatal(err)
		}
	}
	if !dirty {
		if err := s.Close(true); err != nil {
			b.Fatal(err)
		}
		if s, err = store.Open(dir, store.Config{Reserve: 1}); err != nil {
			b.Fatal(err)
		}
	}
	b.ResetTimer()
	var next atomic.Uint32
	var wg sync.WaitGroup
	for range 16 {
		wg.Go(func() {
			for i := next.Add(1) - 1; i < uint32(b.N); i = next.Add(1) - 1 {
				var c store.Commit
				var err error
				if trash {
					c, err = s.Trash(sheep.DataObject(1, i), 1, family, 1)
				} else {
					c, err = s.Remove(sheep.DataObject(1, i), 1)
				}
				if err == nil {
					err = c.Wait(b.Context())
				}
				if err != nil {
					b.Error(err)
				}
			}
		})
	}
	wg.Wait()
	b.StopTimer()
	if err := s.Close(true); err != nil {
		b.Fatal(err)
	}
}
