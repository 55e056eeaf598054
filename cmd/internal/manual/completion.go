package manual

import (
	"fmt"
	"strings"
)

// These scripts complete options, and file names for everything else. They ignore
// Program.Commands: dog has cobra's completion, which also asks the cluster.

func (p Program) bash() string {
	var words []string
	for _, o := range p.Options {
		words = append(words, o.spellings()...)
	}
	return fmt.Sprintf(`_%[1]s() {
	COMPREPLY=()
	[[ $2 != -* ]] || mapfile -t COMPREPLY < <(compgen -W %[2]s -- "$2")
}
complete -o default -F _%[1]s %[1]s
`, p.Name, quote(strings.Join(words, " ")))
}

func (p Program) zsh() string {
	var b strings.Builder
	fmt.Fprintf(&b, "#compdef %s\n_arguments -s \\\n", p.Name)
	special := strings.NewReplacer("[", `\[`, "]", `\]`, ":", `\:`)
	for _, o := range p.Options {
		rest := "[" + special.Replace(o.About) + "]"
		if o.Argument {
			rest += ":value:_files"
		}
		for _, word := range o.spellings() {
			fmt.Fprintf(&b, "\t%s \\\n", quote("*"+word+rest))
		}
	}
	return b.String() + "\t'*:directory:_files -/'\n"
}

func (p Program) fish() string {
	var b strings.Builder
	for _, o := range p.Options {
		fmt.Fprintf(&b, "complete -c %s -l %s", p.Name, o.Name)
		if o.Letter != "" {
			b.WriteString(" -s " + o.Letter)
		}
		if o.Argument {
			b.WriteString(" -r")
		}
		fmt.Fprintf(&b, " -d %s\n", quote(o.About))
	}
	return b.String()
}

// quote makes one word of s, in all three shells.
func quote(s string) string { return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'" }
