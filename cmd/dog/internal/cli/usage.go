package cli

import (
	"fmt"
	"strings"
)

// explainUsage follows the lines of a usage error. On a terminal it leaves the options
// out, which would bury these lines. With --json it does so too, because standard output is for the result.
func (s *Session) explainUsage(f *Failure) {
	if !s.JSON && (!s.Interactive() || len(s.cmd.Words) > 0 && s.word == "" && len(f.Lines) == 0) {
		s.printUsage()
		return
	}
	if len(f.Lines) == 0 {
		s.Warn("An argument is missing")
	}
	s.Warn("%s\nTry '%s %s --help' for more information.", s.usageLine(), s.Env.Program, s.FullName())
}

// printUsage prints how the command is used.
func (s *Session) printUsage() {
	fmt.Fprintln(s.Out, s.usageLine())
	if len(s.cmd.Words) > 0 && s.word == "" {
		fmt.Fprintln(s.Out, "Available subcommands:")
		for _, w := range s.cmd.Words {
			fmt.Fprintf(s.Out, "  %-24s%s\n", w.Name, w.About)
		}
	}
	fmt.Fprintln(s.Out, "Options:")
	for _, o := range s.known {
		label := "-" + o.letter + ", --" + o.name
		if o.letter == "" {
			label = "--" + o.name
		}
		fmt.Fprintf(s.Out, "  %-23s %s\n", label, o.text[0])
		for _, line := range o.text[1:] {
			fmt.Fprintf(s.Out, "%26s%s\n", "", line)
		}
	}
}

// usageLine returns the first line of the usage.
func (s *Session) usageLine() string {
	words := []string{"Usage:", s.Env.Program, s.FullName()}
	if len(s.cmd.Words) > 0 && s.word == "" {
		var names []string
		for _, w := range s.cmd.Words {
			names = append(names, w.Name)
		}
		alternatives := strings.Join(names, "|")
		if len(names) > 1 {
			alternatives = "{" + alternatives + "}"
		}
		words = append(words, alternatives)
	}
	for _, o := range s.known {
		switch {
		case o.letter == "" && o.value != nil:
			words = append(words, "[--"+o.name+" "+o.name+"]")
		case o.letter == "":
			words = append(words, "[--"+o.name+"]")
		case o.value != nil:
			words = append(words, "[-"+o.letter+" "+o.name+"]")
		default:
			words = append(words, "[-"+o.letter+"]")
		}
	}
	if s.cmd.Args != "" {
		words = append(words, s.cmd.Args)
	}
	return join(words...)
}
