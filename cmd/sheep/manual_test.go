package main

import (
	"testing"

	"sheepdog/cmd/internal/manual/manualtest"
)

func TestTheReferenceOfSheep(t *testing.T) {
	manualtest.Check(t, "../../docs/reference/sheep.md", manualtest.Markdown(describe()), *update)
}
