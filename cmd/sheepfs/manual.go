package main

import (
	"github.com/spf13/pflag"

	"sheepdog/cmd/internal/manual"
	"sheepdog/sheep"
)

const description = `sheepfs mounts a Sheepdog cluster as a tree of files. The directory volume has a file for
each volume. The other directories show the cluster, its nodes and its volumes, and have
control files that change them.

sheepfs connects to one sheep, and changes to another one if that sheep fails.`

// generate carries out --generate. The result is a *usageError.
func generate(flags *pflag.FlagSet, kind string) error {
	text, err := describe(flags).Generate(kind)
	if err != nil {
		return wrong("%v", err)
	}
	return &usageError{text: text, help: true}
}

func describe(flags *pflag.FlagSet) manual.Program {
	p := manual.Program{
		Name: progName, Version: sheep.Version(), Summary: "mount a Sheepdog cluster", Description: description,
		Synopsis: []string{"sheepfs [OPTION]... [HOST:PORT] MOUNTPOINT", "mount -t sheepfs HOST:PORT MOUNTPOINT [-o OPTIONS]"},
	}
	flags.VisitAll(func(f *pflag.Flag) {
		o := manual.Option{Letter: f.Shorthand, Name: f.Name, Argument: f.NoOptDefVal == "", About: f.Usage}
		if f.Name == "options" {
			o.Detail = mountHelp
		}
		p.Options = append(p.Options, o)
	})
	return p
}
