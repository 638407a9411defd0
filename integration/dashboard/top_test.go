package dashboard

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/integration/rig"
)

// terminal is ganglion top in a tmux of its own.
type terminal struct {
	testing.TB
	socket string
}

// newTerminal runs top behind a prefix, such as a variable or a command.
func newTerminal(t *testing.T, agent string, width, height int, prefix string) *terminal {
	need(t, "tmux")
	dir, err := os.MkdirTemp("", "tmux-")
	if err != nil {
		t.Fatal(err)
	}
	term := &terminal{t, filepath.Join(dir, "s")}
	script := fmt.Sprintf(`%s env GANGLION_ADDR=unix:%s %s top; echo "exit $?"; exec sleep 1000`, prefix, agent, rig.Binary(t))
	term.tmux("new-session", "-d", "-x", fmt.Sprint(width), "-y", fmt.Sprint(height), "sh", "-c", script)
	t.Cleanup(func() { term.tmux("kill-server"); os.RemoveAll(dir) })
	return term
}

func (t *terminal) tmux(args ...string) string {
	t.Helper()
	out, err := exec.Command("tmux", append([]string{"-u", "-f", os.DevNull, "-S", t.socket}, args...)...).CombinedOutput()
	if err != nil {
		t.Fatalf("tmux %v: %v: %s", args, err, out)
	}
	return string(out)
}

// press sends keys, and then waits as await does.
func (t *terminal) press(keys string, texts ...string) {
	t.Helper()
	t.tmux(append([]string{"send-keys"}, strings.Fields(keys)...)...)
	t.await(texts...)
}

// await waits until the screen shows all texts. One that begins with ! must be absent.
func (t *terminal) await(texts ...string) {
	t.Helper()
	rig.Await(t, func() error { return shows("the terminal", t.tmux("capture-pane", "-p"), texts) })
}

func TestTopCommandWorksInTerminalsOfTwoSizes(t *testing.T) {
	t.Parallel()
	for _, size := range []struct {
		width, height int
		env           string
	}{{80, 24, "NO_COLOR=1"}, {200, 60, ""}} {
		t.Run(fmt.Sprint(size.width, "x", size.height), func(t *testing.T) {
			t.Parallel()
			h := newMesh(t, 1).Hosts[0]
			apply(h, app("db", 1, goodScript, "")+app("web", 2, goodScript, `port "http" {}`))
			term := newTerminal(t, h.Socket(), size.width, size.height, size.env)
			term.await("Both apps are well. Losing h1 would stop db and web.", "2/2", "##", "MiB", "leader", "web/1 is ready on h1")

			term.press("Home Down l", "Output of web", "web/0  listening", "web/1  listening")
			term.press("q Enter Down Down", ">   web/1")
			term.press("w", "Why web/1", "web/1 was placed on h1")
			before := status(t, h, "web").Copies
			term.press("q r", "Restart web/1? [y/N]")
			term.press("n", "Nothing was changed.")
			term.press("r y", "the mesh has accepted it")
			term.press("l", "Output of web/1", "listening\nlistening")
			if after := status(t, h, "web").Copies; after[0].Pid != before[0].Pid || after[1].Pid == before[1].Pid {
				t.Errorf("only web/1 was to restart: %+v, then %+v", before, after)
			}
			term.press("q", "Both apps are well.")

			apply(h, app("web", 2, badScript, `port "http" {}`), "--detach")
			term.await("of web failed and is held")
			if coloured := strings.Contains(term.tmux("capture-pane", "-p", "-e"), "\x1b[33m"); coloured != (size.env == "") {
				t.Errorf("with %q, colour is %v", size.env, coloured)
			}
			term.press("Home a", "Roll web back to version")
			term.press("y", "Both apps are well.", "!WARN Version")
			term.press("q", "exit 0", "!APP")
		})
	}
}

func TestTopOfALargeMeshOverSSH(t *testing.T) {
	t.Parallel()
	agent := newSimulation(t, 500, 2000)
	_, dir := ownSSH(t)
	term := newTerminal(t, agent.socket, 80, 24, dir+"/ssh -t far")
	term.await("All 2000 apps are well.", "more lines")
	agent.lose(499)
	term.await("WARN Host h500 is lost.", "<img src=x")
	term.press("End", "> h499")
	term.tmux("resize-window", "-x", "200", "-y", "60")
	term.await("> h499", "rack=r24", "▃")
	if title := term.tmux("display-message", "-p", "#{pane_title}"); strings.Contains(title, "injected") {
		t.Errorf("text has set the title to %q", title)
	}
	term.press("C-c", "exit 0")
}
