package main

import (
	"flag"
	"testing"

	"sheepdog/cmd/internal/manual/manualtest"
)

var update = flag.Bool("update", false, "rewrite the reference page")

func TestTheReferenceOfSheepfs(t *testing.T) {
	manualtest.Check(t, "../../docs/reference/sheepfs.md", manualtest.Markdown(describe(new(commandLine).flags(false))), *update)
}
