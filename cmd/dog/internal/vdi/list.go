package vdi

import (
	"context"
	"strings"
	"time"

	"sheepdog/cmd/dog/internal/cli"
	"sheepdog/sheep"
	"sheepdog/sheep/admin"
	"sheepdog/sheep/admin/listing"
)

func list() cli.Command {
	r := admin.ListRequest{Space: true}
	return cli.Command{
		Name: "list", About: "list volumes and snapshots", Letters: "aprhoT", Args: "[vdiname]", Max: 1, Options: []cli.Option{oidOption(&r.Object), selectorOption(&r.Selector)},
		Run: func(ctx context.Context, s *cli.Session) error {
			s.Header(listing.Volumes)
			if r.Object != nil && sheep.ObjectID(*r.Object).Kind() != sheep.KindData {
				return cli.Quiet(cli.ExitFailure)
			}
			r.Name, r.Status = s.Arg(0), s.JSON
			list, err := readable(ctx, s, r)
			if err != nil {
				return err
			}
			if len(list.Volumes) == 0 && len(list.Unreadable) > 0 { // scripts would take empty output for no VDIs
				s.Hint("None of the VDIs could be read: see %s", s.CommandLine("cluster health"))
				return cli.Quiet(cli.ExitFailure)
			}
			s.Result(list.Volumes)
			for _, v := range list.Volumes {
				if s.Raw {
					s.Print("%s %s %d %d %d %d %d %v %s %s %d\n", rawFlag(v.Kind), cli.Escape(v.Name), v.SnapshotID, v.Size, v.Used, v.Shared, v.Created.Unix(), v.ID, v.Redundancy, v.Tag, v.BlockShift)
				} else {
					s.Print("%s", listing.Volume(v, s.Env.Location))
				}
			}
			return nil
		},
	}
}

// readable lists VDIs, and warns of each unreadable inode.
func readable(ctx context.Context, s *cli.Session, r admin.ListRequest) (admin.VolumeList, error) {
	list, err := s.Volumes().List(ctx, r)
	for _, e := range list.Unreadable {
		s.Warn("%v\nFailed to read inode header", e)
	}
	return list, err
}

// rawFlag is listing.Flag for raw output, which has no empty field.
func rawFlag(k admin.Kind) string { return strings.Replace(listing.Flag(k), " ", "=", 1) }

func tree() cli.Command {
	return cli.Command{Name: "tree", About: "show the ancestry of volumes as a tree", Letters: "aphT", Run: runTree}
}

// runTree draws a forest. A clone is a root, because its name differs from its parent's.
func runTree(ctx context.Context, s *cli.Session) error {
	list, err := readable(ctx, s, admin.ListRequest{})
	if err != nil {
		return err
	}
	s.Result(list.Volumes)
	names := make(map[admin.ID]string)
	for _, v := range list.Volumes {
		names[v.ID] = v.Name
	}
	var roots []admin.Volume
	family := make(map[admin.ID][]admin.Volume)
	for _, v := range list.Volumes {
		if v.Parent != v.ID && names[v.Parent] == v.Name {
			family[v.Parent] = append(family[v.Parent], v)
		} else {
			roots = append(roots, v)
		}
	}
	for _, root := range roots {
		s.Print("%s---", root.Name)
		drawTree(s, family, root, strings.Repeat(" ", len(sheep.Printable(root.Name))+len("---")))
	}
	return nil
}

// drawTree draws v and its descendants. The current line is already as wide as indent,
// and further lines start with indent.
func drawTree(s *cli.Session, family map[admin.ID][]admin.Volume, v admin.Volume, indent string) {
	label := "(you are here)"
	if v.Kind == admin.KindSnapshot {
		label = "[" + s.Time(v.Created, "2006-01-02 15:04") + "]"
	}
	indent += strings.Repeat(" ", len(label))
	if v.Kind != admin.KindSnapshot && s.Env.StdoutWidth > 0 {
		label = cli.Bold(label).String()
	}
	s.Print("%s", label)
	children := family[v.ID]
	if len(children) == 0 {
		s.Print("\n")
		return
	}
	if len(children) == 1 {
		s.Print("---")
		drawTree(s, family, children[0], indent+"   ")
		return
	}
	s.Print("-+-")
	drawTree(s, family, children[0], indent+" | ")
	last := len(children) - 1
	for _, child := range children[1:last] {
		s.Print("%s |-", indent)
		drawTree(s, family, child, indent+" | ")
	}
	s.Print("%s `-", indent)
	drawTree(s, family, children[last], indent+"   ")
}

func graph() cli.Command {
	return cli.Command{Name: "graph", About: "print the ancestry of volumes for Graphviz", Letters: "aphT", Run: runGraph}
}

func runGraph(ctx context.Context, s *cli.Session) error {
	s.Print("digraph G {\n  node [shape = \"box\", fontname = \"Courier\"];\n\n  \"0\" [shape = \"ellipse\", label = \"root\"];\n\n")
	list, err := readable(ctx, s, admin.ListRequest{})
	if err != nil {
		return err
	}
	s.Result(list.Volumes)
	for _, v := range list.Volumes {
		name := quote(v.Name)
		s.Print("  \"%v\" -> \"%v\";\n  \"%v\" [\n    group = \"%s\",\n", v.Parent, v.ID, v.ID, name)
		s.Print("    label = \"Name: %10s\\nTag:  %10x\\nSize: %10s\\nDate: %10s\\nTime: %10s\"",
			name, v.SnapshotID, s.Size(v.Size), s.Time(v.Created, time.DateOnly), s.Time(v.Created, time.TimeOnly))
		if v.Kind != admin.KindSnapshot {
			s.Print(",\n    color=\"red\"")
		}
		s.Print("\n  ];\n\n")
	}
	s.Print("}\n")
	return nil
}

// quote makes name safe between the quotes of Graphviz.
func quote(name string) string {
	return strings.NewReplacer(`\`, `\\`, `"`, `\"`, "\n", `\n`).Replace(name)
}
