package vdi

import (
	"context"
	"strings"

	"sheepdog/cmd/dog/internal/cli"
	"sheepdog/sheep"
	"sheepdog/sheep/admin"
)

func labelOption(labels *sheep.Labels) cli.Option {
	return cli.Valued("", "label", "give it labels: KEY=VALUE, joined by commas", func(text string) error {
		more, err := sheep.ParseLabels(text)
		if err == nil {
			*labels, err = labels.With(more)
		}
		return badArgument(err)
	})
}

func selectorOption(selector *sheep.Selector) cli.Option {
	return cli.Parsed("", "selector", "only those whose labels match, such as\n'app=web,tier in (gold,silver),!old'", selector, func(text string) (sheep.Selector, error) {
		s, err := sheep.ParseSelector(text)
		return s, badArgument(err)
	})
}

// badArgument words an error of a parser of package sheep. It returns nil for nil.
func badArgument(err error) error {
	if err == nil {
		return nil
	}
	return cli.Fail(cli.ExitUsage, "Invalid option: %s", strings.Replace(err.Error(), sheep.ErrInvalid.Error()+": ", "", 1))
}

func label() cli.Command {
	var r admin.LabelRequest
	var selector sheep.Selector
	return cli.Command{
		Name: "label", About: "show, set or remove labels, or search by them", Letters: "saphrT", Args: "[vdiname [key=value|key-]...]", Max: -1,
		Options: []cli.Option{snapshotOption(&r.Ref), selectorOption(&selector), cli.Toggle("", "clear", "first remove all labels", &r.Clear)},
		Run: func(ctx context.Context, s *cli.Session) error {
			r.Name = s.Arg(0)
			switch changes := len(s.Args) > 1 || r.Clear; {
			case r.Name == "" && (changes || r.IsSnapshot()):
				return cli.BadUsage("Please specify the VDI name")
			case r.Name == "":
				return showMatches(ctx, s, selector)
			case !selector.IsZero():
				return cli.BadUsage("Please specify either a VDI name or --selector")
			case !changes:
				return showLabels(ctx, s, r.Ref)
			}
			if err := r.Parse(s.Args[1:]...); err != nil {
				return cli.Status(err, cli.ExitUsage, admin.Invalid)
			}
			v, err := s.Volumes().Label(ctx, r)
			return showVolume(s, v, err, "")
		},
	}
}

func showLabels(ctx context.Context, s *cli.Session, ref admin.Ref) error {
	v, err := s.Volumes().Get(ctx, ref)
	if err != nil {
		return err
	}
	s.Result(v.Labels)
	for key, value := range v.Labels.All() {
		s.Print("%s=%s\n", key, value)
	}
	return nil
}

func showMatches(ctx context.Context, s *cli.Session, selector sheep.Selector) error {
	matches, err := s.Volumes().Search(ctx, admin.SearchRequest{Selector: selector})
	if err != nil {
		return err
	}
	s.Result(matches)
	s.Header("Name                 Snapshot  Labels\n")
	for _, m := range matches {
		switch labels := cli.Dash(string(m.Labels)); {
		case s.Raw:
			s.Print("%s %d %s\n", cli.Escape(m.Name), m.SnapshotID, cli.Escape(labels))
		case m.SnapshotID == 0:
			s.Print("%-20s %8s  %s\n", m.Name, "-", labels)
		default:
			s.Print("%-20s %8d  %s\n", m.Name, m.SnapshotID, labels)
		}
	}
	return nil
}

func rename() cli.Command {
	return cli.Command{
		Name: "rename", About: "give a volume and its snapshots another name", Letters: "aphT", Args: "<vdiname> <new name>", Needs: 1, Max: 2, Privileged: true,
		Run: func(ctx context.Context, s *cli.Session) error {
			if len(s.Args) < 2 {
				return cli.BadUsage("Please specify the new name")
			}
			v, err := s.Volumes().Rename(ctx, s.Name(), s.Args[1])
			return showVolume(s, v, err, "")
		},
	}
}
