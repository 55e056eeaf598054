package manual_test

import (
	"os/exec"
	"strings"
	"testing"

	"sheepdog/cmd/internal/manual"
	"sheepdog/tests/lib/tier"
)

func TestRealProgramsReadTheOutput(t *testing.T) {
	const about = "the node's [a:b] $port"
	p := manual.Program{Name: "sheep", Summary: "a daemon", Description: ".hidden \\n", Options: []manual.Option{
		{Letter: "p", Name: "port", Argument: true, About: about, Detail: "'quoted'\n"},
	}}
	for _, test := range []struct {
		kind, command, then, want string
	}{
		{"man", "groff -man -ww -Tutf8 -P-cbou", "", `DESCRIPTION .hidden \n OPTIONS -p, --port VALUE ` + about + " 'quoted' SEE ALSO dog(8), sheepfs(8)"},
		{"bash", "bash", `_sheep sheep --p; echo "<${COMPREPLY[*]}>"`, "<--port>"},
		{"fish", "fish --no-config", "complete -C 'sheep --p'", "--port " + about},
	} {
		t.Run(test.kind, func(t *testing.T) {
			args := strings.Fields(test.command)
			cmd := exec.CommandContext(t.Context(), args[0], args[1:]...)
			if cmd.Err != nil {
				tier.Skip(t, tier.Package, "%v", cmd.Err)
			}
			text, err := p.Generate(test.kind)
			if err != nil {
				t.Fatal(err)
			}
			cmd.Stdin, cmd.Env = strings.NewReader(text+test.then), append(cmd.Environ(), "HOME="+t.TempDir())
			out, err := cmd.CombinedOutput()
			if got := strings.Join(strings.Fields(string(out)), " "); err != nil || !strings.Contains(got, test.want) || strings.Contains(got, "warning") {
				t.Errorf("got %q, %v, want %q", got, err, test.want)
			}
		})
	}
}
