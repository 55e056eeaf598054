package sample

import (
	"testing"

	"sheepdog/tests/lib/tier"
)

func TestPass(t *testing.T) {
	for range 1 { // Go 1.17 cannot build this
		t.Log("nobody cares")
	}
}

func TestRoot(t *testing.T)    { tier.Skip(t, tier.Root, "only root can") }
func TestPackage(t *testing.T) { tier.Skip(t, tier.Package, "no fio") }
func TestUntyped(t *testing.T) { t.Skip("just so") }

func TestFail(t *testing.T) {
	t.Log("the story so far")
	t.Fail()
}

func TestCrash(*testing.T) {
	go func() { panic("elsewhere") }()
	select {}
}
