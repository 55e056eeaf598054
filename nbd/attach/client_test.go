package attach_test

import (
	"errors"
	"slices"
	"testing"

	"sheepdog/nbd/attach"
	"sheepdog/sheep"
)

func (s *fakeServer) chosenNames() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.names)
}

// TestADeviceKeepsItsName upgrades the server under a device.
func TestADeviceKeepsItsName(t *testing.T) {
	s, k := serve(t, diskSize, 0), newKernel(t)
	d, err := k.host().Attach(t.Context(), config(s))
	if err != nil || !sheep.ValidClientName(d.Client) {
		t.Fatalf("got %+v, %v", d, err)
	}
	s.growsTo(diskSize)
	monitor(t, k, 1, s) // it learns the name from the kernel
	<-k.offers
	if got, want := s.chosenNames(), []string{"disk", "disk/client=" + d.Client}; !slices.Equal(got, want) {
		t.Errorf("got the exports %q, want %q", got, want)
	}
}

func TestEachDeviceHasItsOwnName(t *testing.T) {
	s := serve(t, diskSize, 0)
	s.growsTo(diskSize)
	var want []string
	for range 2 {
		d, err := newKernel(t).host().Attach(t.Context(), config(s))
		if err != nil {
			t.Fatal(err)
		}
		want = append(want, "disk/client="+d.Client)
	}
	own := attach.Config{Addrs: []attach.Address{s.addr}, Export: "disk/client=mine"}
	if _, err := newKernel(t).host().Attach(t.Context(), own); err != nil {
		t.Fatal(err)
	}
	if got := s.chosenNames(); want[0] == want[1] || !slices.Equal(got, append(want, own.Export)) {
		t.Errorf("got the exports %q, want %q and the user's own", got, want)
	}
}

func TestARefusedDeviceDoesNotDropItsName(t *testing.T) {
	s := serve(t, diskSize, 0)
	s.mu.Lock()
	s.grows, s.fenced = true, true
	s.mu.Unlock()
	if _, err := newKernel(t).host().Attach(t.Context(), config(s)); !errors.Is(err, attach.ErrRefused) {
		t.Errorf("got %v, and the server has admitted %q", err, s.chosenNames())
	}
}
