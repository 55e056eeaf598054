package vdi

import (
	"context"
	"fmt"

	"sheepdog/cmd/dog/internal/cli"
	"sheepdog/sheep/admin"
	"sheepdog/sheep/admin/listing"
)

func cache() cli.Command {
	ref := new(admin.Ref)
	return cli.Command{
		Name: "cache", About: "show or control the object caches", Letters: "saprhT", Args: "[vdiname]", Options: []cli.Option{snapshotOption(ref)},
		Words: []cli.Command{
			{Name: "info", About: "show what the caches hold", Nodes: true, Max: 1, Run: func(ctx context.Context, s *cli.Session) error { return showCaches(ctx, s, named(s, *ref)) }},
			{Name: "flush", About: "push the dirty data of a volume", Nodes: true, Needs: 1, Max: 1, Run: control(ref, admin.Caches.Flush)},
			{Name: "delete", About: "flush a volume and drop it from the caches", Nodes: true, Needs: 1, Max: 1, Run: control(ref, admin.Caches.Evict)},
			{Name: "purge", About: "drop the clean data of a volume, or of all", Nodes: true, Max: 1, Run: control(ref, admin.Caches.Purge)},
			{Name: "on", About: "let the caches serve a volume", Needs: 1, Max: 1, Run: control(ref, admin.Caches.Enable)},
			{Name: "off", About: "keep a volume out of the caches", Nodes: true, Needs: 1, Max: 1, Run: control(ref, admin.Caches.Disable)},
		},
	}
}

func flush() cli.Command {
	return cli.Command{
		Name: "flush", About: "the same as cache flush", Letters: "aphT", Args: "<vdiname>", Nodes: true, Needs: 1, Max: 1,
		Run: control(new(admin.Ref), admin.Caches.Flush),
	}
}

func control(ref *admin.Ref, call func(admin.Caches, context.Context, admin.Ref) error) func(context.Context, *cli.Session) error {
	return func(ctx context.Context, s *cli.Session) error { return call(s.Caches(), ctx, named(s, *ref)) }
}

func showCaches(ctx context.Context, s *cli.Session, ref admin.Ref) error {
	const format = "%4v  %-15s  %7v  %8s  %8s  %8s  %s\n"
	list, err := s.Caches().List(ctx, ref)
	if list == nil {
		return err
	}
	if s.Result(list); len(list) == 0 {
		if err == nil {
			s.Header("No node has an object cache: see sheep -w.\n")
		}
		return err
	}
	s.Header(fmt.Sprintf(format, "Node", "Name", "VDI id", "Clean", "Dirty", "Hit rate", "State"))
	for _, n := range list {
		for _, v := range n.Cache.Volumes {
			if s.Raw {
				s.Print("%d %s %v %d %d %d %d %s\n", n.ID, cli.Escape(cli.Dash(v.Name)), v.ID, v.Clean, v.Dirty, v.Hits, v.Misses, cacheState(v))
			} else {
				s.Print(format, n.ID, cli.Dash(v.Name), v.ID, s.Size(v.Clean), s.Size(v.Dirty), listing.HitRate(v.Hits, v.Misses), cacheState(v))
			}
		}
	}
	s.Header("\n")
	for _, n := range list {
		s.Header(cli.Sprintf("Cache of node %d: %s\n", n.ID, listing.Cache(n.Cache)))
	}
	return err
}

func cacheState(v admin.CachedVolume) string {
	switch {
	case v.PushError != "":
		return "stuck"
	case v.Off:
		return "off"
	}
	return "on"
}
