package command_test

import (
	"testing"

	"sheepdog/cmd/dog/internal/cli"
	"sheepdog/cmd/dog/internal/command"
	"sheepdog/cmd/internal/manual"
	"sheepdog/cmd/internal/manual/manualtest"
)

const referenceDir = "../../../../docs/reference/"

func describe() manual.Program { return cli.Manual(command.Env{Program: "dog"}, command.Groups()) }

func TestTheReferenceOfDog(t *testing.T) {
	manualtest.Check(t, referenceDir+"dog.md", manualtest.Markdown(describe()), *update)
}
