package listing_test

import (
	"strings"
	"testing"
	"time"

	"sheepdog/sheep/admin"
	"sheepdog/sheep/admin/listing"
)

func TestTheLineOfANodeSaysHowFullItsDiskIs(t *testing.T) {
	s := admin.NodeSpace{ID: 3, Space: admin.Space{Size: 100 << 30, Used: 96 << 30, Free: 4 << 30}}
	if got, want := listing.Capacity(admin.Capacity{Nodes: []admin.NodeSpace{s}}), " 3\t100 GB\t96 GB\t4.0 GB\t 96%\n"; !strings.HasPrefix(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	s.Full = "near full"
	if got, want := listing.Capacity(admin.Capacity{Nodes: []admin.NodeSpace{s}}), " 3\t100 GB\t96 GB\t4.0 GB\t 96%\tnear full\n"; !strings.HasPrefix(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestWhatIsSaidOfTheScrub(t *testing.T) {
	last := &admin.ScrubPass{Ended: time.Unix(120, 0), Compared: 9, Differing: 2, Repaired: 1}
	now := &admin.ScrubPass{Began: time.Unix(180, 0), Compared: 3}
	const ended = "Last scrub: ended 1970-01-01 00:02:00, 9 objects compared, 2 differed, 1 repaired\n"
	for _, test := range []struct {
		about  string
		report admin.Scrub
		want   string
	}{
		{"off", admin.Scrub{}, "Last scrub: none\nScrub: off\n"},
		{"before the first", admin.Scrub{On: true, Next: time.Unix(3600, 0)}, "Last scrub: none\nScrub: next at 1970-01-01 01:00:00\n"},
		{"between two", admin.Scrub{On: true, Next: time.Unix(3600, 0), Last: last, Left: []admin.ObjectID{5}},
			ended + "Scrub: next at 1970-01-01 01:00:00\nCopies of object 0000000000000005 differ: dog vdi check\n"},
		{"running", admin.Scrub{On: true, Running: true, Last: last, Now: now},
			ended + "Scrub: running since 1970-01-01 00:03:00, 3 objects compared, 0 differed, 0 repaired\n"},
		{"waiting", admin.Scrub{On: true, Running: true, Waiting: true, Now: now},
			"Last scrub: none\nScrub: waiting since recovery is not finished or outside of its hours, 3 objects compared, 0 differed, 0 repaired\n"},
	} {
		t.Run(test.about, func(t *testing.T) {
			if got := listing.Scrub(test.report, time.UTC); got != test.want {
				t.Errorf("got %q, want %q", got, test.want)
			}
		})
	}
}
