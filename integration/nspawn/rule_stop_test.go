//go:build linux

package nspawn

import (
	"fmt"
	"strings"
	"testing"
)

// The program prints a line at each start, and exits with 78 at a SIGUSR1.
const botWithStopRule = `app "bot" {
  run {
    command = ["/bin/sh", "-c", "trap 'exit 78' USR1; echo has-begun; while :; do sleep 0.1; done"]
  }
}
reflex "config" {
  scope = "copy:bot"
  when  = "exit.code == 78"
  act   = [stop()]
}
`

func TestSystemdDoesNotRestartACopyThatARuleStopsOnItsExit(t *testing.T) {
	t.Parallel()
	a := startMesh(t)
	awaitOutput := func(command string, want ...string) {
		t.Helper()
		a.await(command, func() error {
			out := a.must("sh", "-c", command+" 2>&1 || true")
			for _, text := range want {
				if !strings.Contains(out, text) {
					return fmt.Errorf("%q is missing in:\n%s", text, out)
				}
			}
			return nil
		})
	}
	const countRuns = `echo "runs=$(ganglion logs bot | grep -c has-begun)."`

	a.apply(botWithStopRule)
	a.heals("bot", false)
	awaitOutput("ganglion status bot", "steady")
	awaitOutput(countRuns, "runs=1.")

	a.must("kill", "-USR1", fmt.Sprint(a.pid("bot")))
	awaitOutput("ganglion status bot", "stopped by reflex config", "ganglion start bot/0")
	awaitOutput("ganglion status", "stopped by reflex config")
	awaitOutput("ganglion why bot", "stopped by reflex config", "ganglion start bot")
	awaitOutput(countRuns, "runs=1.")

	a.must("ganglion", "start", "bot")
	awaitOutput(countRuns, "runs=2.")
	a.back("bot", a.shoot("bot"))

	a.must("ganglion", "delete", "--yes", "reflex/config")
	a.heals("bot", true)
}
