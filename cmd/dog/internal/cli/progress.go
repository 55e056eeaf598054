package cli

import (
	"fmt"
	"io"
	"strings"
	"time"

	"sheepdog/sheep/base/units"
)

// progressEvery is how often a progress bar is drawn.
const progressEvery = 200 * time.Millisecond

// A Bar shows progress on a terminal, with the rate and the remaining time. Elsewhere it shows nothing.
type Bar struct {
	w      io.Writer
	width  int
	format func(uint64) string

	done, total    uint64
	started, drawn time.Time
}

// Bar returns a bar for bytes on standard output.
func (s *Session) Bar() *Bar {
	if s.JSON {
		return s.StderrBar()
	}
	return &Bar{w: s.Out, width: s.Env.StdoutWidth, format: units.Human, started: time.Now()}
}

// CountBar is Bar for a number of things.
func (s *Session) CountBar() *Bar {
	p := s.Bar()
	p.format = units.Raw
	return p
}

// StderrBar returns a bar for bytes on standard error.
func (s *Session) StderrBar() *Bar {
	return &Bar{w: s.Env.Stderr, width: s.Env.StderrWidth, format: units.Human, started: time.Now()}
}

// DataBar is StderrBar for a command that writes data to standard output. It shows nothing if that is a
// terminal, where the bar would garble the data.
func (s *Session) DataBar() *Bar {
	p := s.StderrBar()
	if s.Out.Terminal {
		p.width = 0
	}
	return p
}

// Set moves the bar. It is an admin.Progress. A bar that is complete or moves back starts a new line.
func (p *Bar) Set(done, total uint64) {
	complete := p.total > 0 && p.done == p.total
	if p.width == 0 || total == 0 || complete && done == p.done && total == p.total {
		return
	}
	if complete || done < p.done {
		p.Finish()
		p.started = time.Now()
	}
	if p.done, p.total = min(done, total), total; time.Since(p.drawn) >= progressEvery || p.done == p.total {
		p.draw()
	}
}

// Finish ends the line of an incomplete bar, so that the next message starts on its own line.
func (p *Bar) Finish() {
	if p.done < p.total {
		p.show("\n")
	}
	p.done, p.total, p.drawn = 0, 0, time.Time{}
}

// barSpare is the number of columns for the percentage and the amounts.
const barSpare = 30

func (p *Bar) draw() {
	p.drawn = time.Now()
	share := float64(p.done) / float64(p.total)
	extra := p.rate()
	cells := max(p.width-barSpare-len(extra), 1)
	at := int(share * float64(cells))
	bar := strings.Repeat("=", min(at, cells))
	if at < cells {
		bar += ">" + strings.Repeat(" ", cells-at-1)
	}
	line := fmt.Sprintf("%5.1f %% [%s] %s / %s%s", share*100, bar, p.format(p.done), p.format(p.total), extra)
	if p.done == p.total {
		line = fmt.Sprintf("%-*s\n", p.width, line)
	}
	p.show("\r" + line)
}

// rate formats the rate and the remaining time. It returns "" during the first second
// and on a narrow terminal.
func (p *Bar) rate() string {
	took := p.drawn.Sub(p.started)
	if took < time.Second || p.done == 0 || p.width < 70 {
		return ""
	}
	perSecond := float64(p.done) / took.Seconds()
	left := time.Duration(float64(p.total-p.done) / perSecond * float64(time.Second))
	return fmt.Sprintf("  %s/s, %v left", p.format(uint64(perSecond)), left.Round(time.Second))
}

func (p *Bar) show(text string) {
	io.WriteString(p.w, text) // a missing bar is no reason to fail
	if o, ok := p.w.(*Output); ok {
		o.Show()
	}
}
