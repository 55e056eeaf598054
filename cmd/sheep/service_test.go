package main

import (
	"reflect"
	"testing"
	"time"
)

func TestServiceOptions(t *testing.T) {
	for arg, want := range map[string]serviceConfig{
		"zookeeper:a":                         {[]string{"a:2181"}, "/sheepdog", 0},
		"zookeeper:a:1,[::1]:2,timeout=30000": {[]string{"a:1", "[::1]:2"}, "/sheepdog", 30 * time.Second},
		"zookeeper:a:1,b/x/y/,timeout=10":     {[]string{"a:1", "b:2181"}, "/x/y", 3 * time.Second},
		"accord:a":                            {servers: []string{"a:9090"}},
	} {
		var p parser
		if err := p.setCluster(arg); err != nil || !reflect.DeepEqual(p.cfg.service, want) {
			t.Errorf("-c %s: got %v, %v, want %v", arg, p.cfg.service, err, want)
		}
	}
}

func TestOnlyARestartKeepsTheNodeName(t *testing.T) {
	dir := t.TempDir()
	first, again, other := nodeName(config{dir: dir}), nodeName(config{dir: dir + "/."}), nodeName(config{dir: t.TempDir()})
	if first != again || first == other {
		t.Errorf("got %q, after a restart %q, with another directory %q", first, again, other)
	}
}
