package main

import (
	"strings"
	"time"

	"sheepdog/recovery/scrub"
	"sheepdog/sheep/base/units"
)

// setScrub takes the schedule of the background scrub.
func (p *parser) setScrub(arg string) error {
	if arg == "off" {
		p.cfg.scrub = scrub.Config{}
		return nil
	}
	p.cfg.scrub = scrub.DefaultConfig()
	return items(arg, []string{"every=", "rate=", "hours="}, func(name, value string) (err error) {
		c := &p.cfg.scrub
		switch name {
		case "every":
			c.Every, err = parseLong(value)
		case "rate":
			c.Rate, err = parseSize(value)
		case "hours":
			c.Hours, err = parseHours(value)
		}
		return err
	})
}

// parseLong parses a duration of at least a second.
func parseLong(s string) (time.Duration, error) {
	d, err := units.ParseDuration(s)
	if err != nil || d < time.Second {
		return 0, refuse("Invalid time '%s': must be like 7d, 12h or 30m, and at least a second", s)
	}
	return d, nil
}

func parseHours(s string) (scrub.Hours, error) {
	from, to, ok := strings.Cut(s, "-")
	first, ok1 := parseNumber(from, 0, 24)
	last, ok2 := parseNumber(to, 0, 24)
	if !ok || !ok1 || !ok2 {
		return scrub.Hours{}, refuse("Invalid hours '%s': must be like 22-6", s)
	}
	return scrub.Hours{From: int(first % 24), To: int(last % 24)}, nil
}
