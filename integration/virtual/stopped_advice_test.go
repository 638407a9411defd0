package virtual

import (
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/cmd/ganglion/clitest"
)

var advisedStart = regexp.MustCompile(`ganglion (start (--local )?db(/\d)?)`)

// However db/0 was stopped, a command either starts it or fails, and each start that a command advises works.
func TestStoppedCopyRunsAfterASuccessOrAfterTheAdvisedCommand(t *testing.T) {
	Run(t, Config{Hosts: 1, Seed: 1, Uncounted: true}, func(t *testing.T, m *Mesh) {
		m.Form()
		m.Apply(App("db", 1))
		m.AwaitReady(time.Minute, "db", 1)
		run := func(line string) (int, string) {
			code, output := clitest.Run(t.Context(), m.Hosts[0].Client, strings.Fields(line)...)
			Sleep(15 * time.Second)
			return code, output
		}
		runs := func() bool { return len(m.History().Running("db")) > 0 }

		for _, stop := range []string{"stop db", "stop db/0", "stop db/0 --local"} {
			for _, line := range []string{
				"status db", "why db", "why db/0",
				"start db --detach", "start db/0 --detach", "start db/0 --local", "restart db --detach", "restart db/0 --detach", "restart db/0 --local",
			} {
				if code, output := run(stop); code != 0 || runs() {
					t.Fatalf("%s: %s", stop, output)
				}
				code, output := run(line)
				if runs() {
					continue
				}

				advice := advisedStart.FindStringSubmatch(output)
				if code == 0 && strings.Contains(line, "start") {
					t.Errorf("after %s, %s succeeds and starts nothing: %s", stop, line, output)
				} else if advice == nil {
					t.Errorf("after %s, %s advises no start: %s", stop, line, output)
				} else if code, output := run(advice[1]); code != 0 || !runs() {
					t.Errorf("after %s, %s advises %s: %s", stop, line, advice[1], output)
				}
				if !runs() {
					run("start db")
					run("start db/0 --local")
				}
			}
		}
	})
}

func TestStartOfAnAppNamesTheLocalStopsThatItCannotEnd(t *testing.T) {
	Run(t, Config{Hosts: 1, Seed: 1, Uncounted: true}, func(t *testing.T, m *Mesh) {
		m.Form()
		m.Apply(App("db", 2))
		m.AwaitReady(time.Minute, "db", 2)
		typeCommand(m, 0, "", "stop", "db", "--local")
		Sleep(15 * time.Second)
		typeCommand(m, 1, "db/0 was stopped on its host; first run: ganglion start db/0", "start", "db", "--detach")
		typeCommand(m, 0, "", "start", "db/0")
		typeCommand(m, 0, "", "start", "db")
		m.AwaitReady(time.Minute, "db", 2)

		// A local stop does not keep another copy from starting.
		typeCommand(m, 0, "", "stop", "db/1")
		typeCommand(m, 0, "", "stop", "db/0", "--local")
		Sleep(15 * time.Second)
		typeCommand(m, 0, "", "start", "db", "--detach")
		Sleep(15 * time.Second)
		if running := m.History().Running("db"); len(running) != 1 {
			t.Errorf("want db/1 to run: %v", running)
		}
	})
}
