// Package manual generates manual pages and shell completions.
//
// Each program describes itself from the table that also parses its command line. So a new
// option reaches the manual and the shells without a further edit. The output has no date,
// which keeps packages reproducible.
package manual

import (
	"fmt"
	"strings"
)

// About is the help text of the option that calls Generate.
const About = "print the manual or a completion script: man, bash, zsh or fish"

// A Program describes a program. All texts are plain, without markup.
type Program struct {
	Name, Version string
	Summary       string   // follows the name
	Synopsis      []string // command lines
	Description   string   // paragraphs, separated by empty lines
	Options       []Option
	Commands      []Command
	Sections      []Section // follow the options and commands
}

// An Option describes an option.
type Option struct {
	Letter, Name string // without dashes; Letter may be empty
	Argument     bool
	About        string // one line
	Detail       string // keeps its layout; may be empty
}

// A Command describes a subcommand.
type Command struct {
	Name, Usage, About string
	Words              []Item // its own subcommands
	Options            []Option
}

// A Section is a titled list, such as FILES.
type Section struct {
	Title string
	Items []Item
}

// An Item explains a term.
type Item struct{ Term, Text string }

// Generate returns one of the files that About names. The error is for the user.
func (p Program) Generate(kind string) (string, error) {
	switch kind {
	case "man":
		return p.Man(), nil
	case "bash":
		return p.bash(), nil
	case "zsh":
		return p.zsh(), nil
	case "fish":
		return p.fish(), nil
	}
	return "", fmt.Errorf("cannot generate '%s': must be man, bash, zsh or fish", kind)
}

// Man returns the page for section 8, in the format of man(7).
func (p Program) Man() string {
	var w page
	fmt.Fprintf(&w, ".TH %s 8 \"\" \"Sheepdog %s\"\n.nh\n.ad l\n", strings.ToUpper(p.Name), p.Version)
	w.block(".SH NAME", p.Name+" - "+p.Summary)
	w.WriteString(".SH SYNOPSIS\n")
	w.verbatim(strings.Join(p.Synopsis, "\n"))
	macro := ".SH DESCRIPTION"
	for paragraph := range strings.SplitSeq(p.Description, "\n\n") {
		w.block(macro, paragraph)
		macro = ".PP"
	}
	w.WriteString(".SH OPTIONS\n")
	w.options(p.Options)
	if len(p.Commands) > 0 {
		w.WriteString(".SH COMMANDS\n")
	}
	for _, c := range p.Commands {
		w.block(".SS "+escape(c.Name), c.About)
		w.block(".PP", c.Usage)
		w.items(c.Words...)
		w.options(c.Options)
	}
	for _, s := range p.Sections {
		fmt.Fprintf(&w, ".SH %s\n", s.Title)
		w.items(s.Items...)
	}
	w.block(".SH SEE ALSO", strings.Replace("dog(8), sheep(8), sheepfs(8), /usr/share/doc/sheepdog/README.md", p.Name+"(8), ", "", 1))
	return w.String()
}

// A page collects the source of a manual page.
type page struct{ strings.Builder }

func (w *page) block(macro, text string) { fmt.Fprintf(w, "%s\n%s\n", macro, escape(text)) }

func (w *page) verbatim(text string) {
	w.block(".nf", strings.TrimRight(text, "\n"))
	w.WriteString(".fi\n")
}

func (w *page) items(items ...Item) {
	for _, item := range items {
		w.block(".TP\n\\fB"+escape(item.Term)+`\fR`, item.Text)
	}
}

func (w *page) options(options []Option) {
	for _, o := range options {
		w.items(Item{o.Term(), o.About})
		if o.Detail != "" {
			w.WriteString(".IP\n")
			w.verbatim(o.Detail)
		}
	}
}

// Term returns how a manual names the option, such as "-p, --port VALUE".
func (o Option) Term() string {
	term := strings.Join(o.spellings(), ", ")
	if o.Argument {
		term += " VALUE"
	}
	return term
}

func (o Option) spellings() []string {
	if o.Letter == "" {
		return []string{"--" + o.Name}
	}
	return []string{"-" + o.Letter, "--" + o.Name}
}

// escape keeps roff from reading text as requests, and from replacing the characters that
// a user may paste into a shell.
func escape(text string) string {
	r := strings.NewReplacer(`\`, `\e`, "-", `\-`, "'", `\(aq`, "~", `\(ti`, "^", `\(ha`, "\t", "    ", "\n.", "\n\\&.")
	return r.Replace("\n" + text)[1:]
}
