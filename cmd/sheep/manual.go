package main

import (
	"sheepdog/cmd/internal/manual"
	"sheepdog/sheep"
	"sheepdog/sheep/rpc/auth"
)

const description = `sheep is one node of a Sheepdog cluster. It stores copies of volumes in the directory
PATH, and serves all volumes of the cluster over the native protocol and NBD. Every machine
runs the same daemon. Use dog(8) to format and administer the cluster.

sheep exits with status 0 when the daemon has started, and with 1 and a reason otherwise.
Under systemd it reports its start to $NOTIFY_SOCKET.`

// generate carries out --generate.
func generate(_ *parser, kind string) error {
	text, err := describe().Generate(kind)
	if err != nil {
		return refuse("sheep: %v", err)
	}
	return &exit{stdout: text}
}

func describe() manual.Program {
	p := manual.Program{
		Name: progName, Version: sheep.Version(), Summary: "the daemon of Sheepdog, a distributed block store",
		Synopsis: []string{"sheep [OPTION]... [PATH]"}, Description: description,
		Sections: []manual.Section{
			{Title: "SIGNALS", Items: []manual.Item{
				{Term: "SIGTERM, SIGINT", Text: "Flush, leave the cluster and exit. A second signal stops sheep immediately."},
				{Term: "SIGHUP", Text: "Start a new log file, and read the cluster key again."},
			}},
			{Title: "FILES", Items: []manual.Item{
				{Term: "/etc/default/sheepdog", Text: "The options of sheepdog.service."},
				{Term: auth.DefaultFile, Text: "The key of the cluster."},
				{Term: defaultDir, Text: "The store."},
			}},
		},
	}
	for _, o := range options() {
		p.Options = append(p.Options, manual.Option{Letter: o.letter, Name: o.name, Argument: o.set != nil, About: o.about, Detail: o.detail})
	}
	return p
}
