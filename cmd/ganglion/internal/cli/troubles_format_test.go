package cli

import (
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/internal/troubles"
)

func TestHealthProblemsFitTheTerminalAndNameEachCommandOnce(t *testing.T) {
	const command = "ganglion move db/0 h2 --from-mirror"
	effect := troubles.Trouble{Level: troubles.Critical, Text: "App db is down.", Why: strings.Repeat("It waits. ", 20), Advice: "Run:", Command: command}
	lost := effect
	lost.Text, lost.Effects = "Host h1 is lost.", []troubles.Trouble{effect, effect}

	for terminal, widest := range map[bool]int{true: 80, false: 300} {
		var out strings.Builder
		c := &cli{columns: func() int { return 80 }, env: func(name string) (string, bool) { return "1", name == "NO_COLOR" }}
		c.printTroubles(&out, terminal, []troubles.Trouble{lost}, troubles.Warning)

		lines := strings.Split(strings.TrimSuffix(out.String(), "\n"), "\n")
		if strings.Count(out.String(), command) != 1 || !terminal && len(lines) != 3 {
			t.Errorf("terminal %t:\n%s", terminal, &out)
		}
		for _, line := range lines {
			if len(line) > widest {
				t.Errorf("terminal %t: %q is too wide", terminal, line)
			}
		}
	}
}
