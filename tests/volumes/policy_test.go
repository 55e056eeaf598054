package volumes_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"sheepdog/sheep"
	"sheepdog/sheep/base/erasure"
	"sheepdog/tests/lib/harness"
	"sheepdog/tests/lib/rig"
	"sheepdog/tests/lib/tier"
)

func TestAPolicyForMoreZonesWarnsAndStopsNothing(t *testing.T) {
	t.Parallel()
	c := harness.Start(t, harness.Config{})
	c.Format(2)
	if r := c.RunDog(c.Nodes[0], nil, "vdi", "create", "-c", "4:2", "vol", "4M"); r.Code != 0 || !strings.Contains(r.Stderr, "zones") {
		t.Errorf("got %+v, want a warning", r)
	}
	if r := c.RunDog(c.Nodes[0], nil, "cluster", "health"); strings.HasPrefix(r.Stdout, "stopped") {
		t.Errorf("health says %q", r.Stdout)
	}
}

func TestAnAttributeThatCHasCodedIsAdopted(t *testing.T) {
	t.Parallel()
	tier.NightlyOnly(t)
	c := harness.Start(t, harness.Config{})
	c.Format(3)
	c.Dog("vdi", "create", "-c", "2:1", "vol", "1M")
	c.Dog("vdi", "setattr", "vol", "key", "value")
	c.Shutdown()
	codeAttributeLikeC(t, c)
	c.StartAll()
	c.Until("the attribute", func(context.Context) error {
		if r := c.RunDog(c.Nodes[0], nil, "vdi", "getattr", "vol", "key"); r.Stdout != "value" {
			return fmt.Errorf("got %+v", r)
		}
		return nil
	})
}

// codeAttributeLikeC replaces the only attribute in three stopped stores by its 2:1 strips.
// It also makes each config file anew, as a start of C Sheepdog does.
func codeAttributeLikeC(t *testing.T, c *harness.Cluster) {
	t.Helper()
	pattern := filepath.Join(c.Dir, "n?", "obj", "20??????????????")
	copies, _ := filepath.Glob(pattern)
	if len(copies) == 0 {
		t.Fatal("no store has the attribute")
	}
	attr, err := os.ReadFile(copies[0])
	rig.NoError(t, err)
	padded := make([]byte, (sheep.AttrSize/sheep.StripeSize+1)*sheep.StripeSize)
	copy(padded, attr)
	codec, err := erasure.New(sheep.Policy{Data: 2, Parity: 1})
	rig.NoError(t, err)
	size := len(padded) / 2
	strips := [][]byte{make([]byte, size), make([]byte, size), make([]byte, size)}
	rig.NoError(t, codec.Encode(strips, padded))
	files, _ := filepath.Glob(pattern + "*")
	for _, file := range files {
		rig.NoError(t, os.Remove(file))
	}
	for i, n := range c.Nodes {
		strip, config := fmt.Sprintf("%s/obj/%s_%d", n.Dir, filepath.Base(copies[0]), i), filepath.Join(n.Dir, "config")
		rig.Run(t, "cp", config, config+".new")
		rig.NoError(t, os.Rename(config+".new", config), os.WriteFile(strip, strips[i], 0o640), os.Truncate(strip, 2<<20))
	}
}
