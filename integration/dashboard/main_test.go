package dashboard

import (
	"bufio"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/integration/rig"
)

// patience bounds every wait. The benchmarks measure how long things take.
const patience = 90 * time.Second

func TestMain(m *testing.M) {
	code := m.Run()
	rig.RemoveBinary()
	os.Exit(code)
}

func need(t testing.TB, program string) string {
	path, err := exec.LookPath(program)
	if err != nil {
		t.Skipf("needs %s", program)
	}
	return path
}

// newMesh starts a mesh, and waits for its voters.
func newMesh(t testing.TB, hosts int) *rig.Rig {
	r := rig.New(t, hosts)
	r.Start()
	awaitVoters(t, r)
	return r
}

func awaitVoters(t testing.TB, r *rig.Rig) {
	rig.Await(t, func() error {
		var m api.Mesh
		if err := r.Hosts[0].Get("/v1/mesh", &m); err != nil || len(r.Hosts) >= 3 && len(m.Voters) < 3 {
			return fmt.Errorf("voters %v: %v", m.Voters, err)
		}
		return nil
	})
}

// app declares copies that run a script, with more lines for the app's block.
func app(name string, count int, script, more string) string {
	return fmt.Sprintf("app %q {\ncount = %d\nrun { command = [\"/bin/sh\", \"-c\", %q] }\nupdate {\nhealthy_for = \"1s\"\non_failure = \"hold\"\n}\n%s\n}\n",
		name, count, script, more)
}

const (
	goodScript = "echo listening; exec sleep 100000"
	badScript  = "echo reading shop.conf; echo 'Error: <b>db_url</b> is not set' >&2; exit 1"
)

func apply(h *rig.Host, text string, flags ...string) {
	h.Must(append([]string{"apply", h.File("apps.hcl", text)}, flags...)...)
}

func status(t testing.TB, h *rig.Host, name string) (st topology.AppStatus) {
	t.Helper()
	rig.Await(t, func() error { return h.Get("/v1/status?app="+name, &st) })
	return st
}

// awaitVersion waits until an app has a version and three ready copies. A new leader does not know at once that they are ready.
func awaitVersion(t testing.TB, h *rig.Host, name, version string) {
	t.Helper()
	rig.Await(t, func() error {
		if st := status(t, h, name); st.Version != version || st.Ready != 3 {
			return fmt.Errorf("want three ready copies of version %s: %+v", version, st)
		}
		return nil
	})
}

// ui is a running ganglion ui.
type ui struct {
	url string // the first one that it printed
	cmd *exec.Cmd

	mu   sync.Mutex
	errs strings.Builder
}

func (u *ui) Write(b []byte) (int, error) {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.errs.Write(b)
}

func (u *ui) stderr() string {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.errs.String()
}

// startUI returns when the command has printed its address or has ended.
func startUI(t testing.TB, env []string, flags ...string) *ui {
	t.Helper()
	u := &ui{cmd: exec.Command(rig.Binary(t), append([]string{"ui"}, flags...)...)}
	u.cmd.Env, u.cmd.Stderr = append([]string{"PATH=" + os.Getenv("PATH")}, env...), u
	out, err := u.cmd.StdoutPipe()
	if err == nil {
		err = u.cmd.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { u.stop() })
	line, _ := bufio.NewReader(out).ReadString('\n')
	u.url = strings.TrimSpace(line)
	return u
}

// stop interrupts the command as ^C does, and returns its exit code.
func (u *ui) stop() int {
	u.cmd.Process.Signal(os.Interrupt)
	return u.wait()
}

func (u *ui) wait() int {
	u.cmd.Wait()
	return u.cmd.ProcessState.ExitCode()
}

func at(socket string) []string { return []string{"GANGLION_ADDR=unix:" + socket} }
