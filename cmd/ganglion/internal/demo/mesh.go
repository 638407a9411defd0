//go:build linux

package demo

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/internal/packages/artifact"
	"github.com/ganglion-mesh/ganglion/internal/workload/netns"
	"github.com/ganglion-mesh/ganglion/internal/workload/secretfiles"
)

// Mesh is a mesh on this machine: every host is an agent in its own
// process, with its own directory, ports and copies. All of it lives below one
// directory, and Close leaves nothing of it.
type Mesh struct {
	Stream bool // enables the agents' nats_stream setting; set it before Start

	name  string
	dir   string
	bin   string // path of a copy of this binary that every user may execute
	hosts []*localHost
}

// localHost is one host of a Mesh.
type localHost struct {
	name  string
	dir   string
	ports hostPorts

	mesh   *Mesh
	client *client.Client
	cmd    *exec.Cmd
	exited chan struct{} // closed when the agent has ended
	reaped sync.WaitGroup

	finalLog []byte // the agent's log, as Close found it
}

// NewMesh makes the directory and chooses the ports of n hosts. It starts
// nothing.
func NewMesh(name string, n int) (*Mesh, error) {
	dir, bin, err := makeMeshDir(name)
	if err != nil {
		return nil, err
	}
	m := &Mesh{name: name, dir: dir, bin: bin}

	ports, err := choosePorts(n)
	for i := range n {
		if err != nil {
			break
		}
		h := &localHost{name: fmt.Sprintf("h%d", i+1), ports: ports[i], mesh: m}
		h.dir = filepath.Join(dir, h.name)
		h.client = client.New(client.Config{Addr: "unix:" + h.socket()})
		err = os.Mkdir(h.dir, 0o711)
		m.hosts = append(m.hosts, h)
	}
	if err != nil {
		return nil, errors.Join(err, os.RemoveAll(dir))
	}
	return m, nil
}

// makeMeshDir creates the directory of a mesh in a place where the apps' Unix users may run programs, and copies this binary
// there. Those users cannot reach the original if go run built it, in a private directory.
func makeMeshDir(name string) (dir, bin string, err error) {
	var why []error
	for _, base := range []string{os.TempDir(), "/var/tmp", "/dev/shm"} {
		dir, err := os.MkdirTemp(base, "ganglion-"+name+"-")
		if err == nil {
			if bin, err = installBinary(dir); err == nil {
				return dir, bin, nil
			}
			os.RemoveAll(dir) //nolint:errcheck // it was just made, by us
		}
		why = append(why, fmt.Errorf("%s: %w", base, err))
	}
	return "", "", fmt.Errorf("make a directory for the mesh: %w; set TMPDIR to one that programs can be run from", errors.Join(why...))
}

// maxMeshDirLen is the longest path of a mesh's directory that keeps its socket paths within the kernel's limit.
const maxMeshDirLen = 90

// installBinary puts this binary into dir and proves that it runs there.
func installBinary(dir string) (bin string, err error) {
	if len(dir) > maxMeshDirLen {
		return "", errors.New("its path is too long for a socket")
	}
	if err := os.Chmod(dir, 0o711); err != nil { //nolint:gosec // copies of other users reach the binary through it
		return "", err
	}
	if os.Getuid() == 0 {
		if err := checkTraversable(filepath.Dir(dir)); err != nil {
			return "", err
		}
	}

	bin = filepath.Join(dir, "ganglion")
	if err := copyFile(bin, "/proc/self/exe"); err != nil {
		return "", err
	}
	if err := exec.Command(bin, "version").Run(); err != nil {
		return "", fmt.Errorf("run a program there: %w", err)
	}
	return bin, nil
}

// checkTraversable checks that every user can traverse dir and its parents. If the agent is root, copies run as users of
// their own.
func checkTraversable(dir string) error {
	for ; ; dir = filepath.Dir(dir) {
		info, err := os.Stat(dir)
		if err != nil {
			return err
		}
		if info.Mode().Perm()&0o001 == 0 {
			return fmt.Errorf("other users cannot pass through %s", dir)
		}
		if dir == filepath.Dir(dir) {
			return nil
		}
	}
}

func copyFile(to, from string) (err error) {
	in, err := os.Open(from)
	if err != nil {
		return err
	}
	defer in.Close()
	out, err := os.OpenFile(to, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o755)
	if err != nil {
		return err
	}
	_, err = io.Copy(out, in)
	// The umask may have taken bits that other users need.
	return errors.Join(err, out.Chmod(0o755), out.Close())
}

// StartAgents starts the agents that do not run, and waits until each answers.
func (m *Mesh) StartAgents(ctx context.Context) error {
	for _, h := range m.hosts {
		if h.isAlive() {
			continue
		}
		if err := h.startAgent(); err != nil {
			return err
		}
	}
	for _, h := range m.hosts {
		if err := h.awaitAgent(ctx); err != nil {
			return err
		}
	}
	return nil
}

// formMesh starts all agents, creates the mesh on the first host, and joins the others to it.
func (m *Mesh) formMesh(ctx context.Context) error {
	if err := m.StartAgents(ctx); err != nil {
		return err
	}
	made, err := m.hosts[0].client.Init(ctx, api.InitRequest{Name: m.name})
	if err != nil {
		return m.hosts[0].wrapError(fmt.Errorf("init: %w", err))
	}

	for _, h := range m.hosts[1:] {
		err := h.await(ctx, "join", func() error {
			_, err := h.client.Join(ctx, api.JoinRequest{Seeds: []string{made.Seed}, Token: made.Token})
			return finalUnlessTransient(err)
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// Dir returns the directory that holds all files of the mesh.
func (m *Mesh) Dir() string { return m.dir }

// Program returns the path of the binary that the agents run.
func (m *Mesh) Program() string { return m.bin }

// Host holds the addresses and the client of one host of a Mesh.
type Host struct {
	Name, Socket   string
	MeshPort, NATS int // mesh port and NATS client port, both on 127.0.0.1
	Client         *client.Client
	KillAgent      func() error // ends the agent as a crash would; its copies live on
}

// Hosts lists the hosts.
func (m *Mesh) Hosts() (list []Host) {
	for _, h := range m.hosts {
		list = append(list, Host{Name: h.name, Socket: h.socket(), MeshPort: h.ports.mesh, NATS: h.ports.nats, Client: h.client, KillAgent: h.kill})
	}
	return list
}

func (h *localHost) socket() string  { return filepath.Join(h.dir, "agent.sock") }
func (h *localHost) dataDir() string { return filepath.Join(h.dir, "data") }

// startAgent starts the host's agent as a child process, which is killed at the latest when this process exits.
func (h *localHost) startAgent() error {
	log, err := os.OpenFile(h.logPath(), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return fmt.Errorf("start agent of %s: %w", h.name, err)
	}
	defer log.Close()

	p := h.ports
	cmd := exec.Command(h.mesh.bin, "agent", "--config", os.DevNull,
		"--name", h.name, "--data-dir", h.dataDir(), "--socket", h.socket(),
		"--bind", "127.0.0.1", "--advertise", "127.0.0.1", "--driver", "process",
		"--ports", fmt.Sprintf("gossip=%d,mesh=%d,nats=%d,nats_cluster=%d", p.gossip, p.mesh, p.nats, p.cluster),
		"--port-range", fmt.Sprintf("%d-%d", p.first, p.last), fmt.Sprintf("--nats-stream=%t", h.mesh.Stream))
	cmd.Env = EnvWithoutAgentSettings()
	cmd.Dir = h.dir
	cmd.Stdout, cmd.Stderr = log, log
	// A separate process group keeps ^C from the agents, so that Close ends them in order.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}

	started, exited := make(chan error), make(chan struct{})
	h.reaped.Go(func() {
		// Pdeathsig kills the agent when the OS thread that forked it exits, so reserve this thread. Otherwise another
		// goroutine could lock the thread and exit with it, as can happen when this process test-runs the autoscaler.
		runtime.LockOSThread()
		err := cmd.Start()
		if started <- err; err == nil {
			cmd.Wait() //nolint:errcheck // how it ended is in its log
			close(exited)
		}
	})
	if err := <-started; err != nil {
		return fmt.Errorf("start agent of %s: %w", h.name, err)
	}
	h.cmd, h.exited = cmd, exited
	return nil
}

// EnvWithoutAgentSettings returns the environment without the variables that configure an agent.
func EnvWithoutAgentSettings() []string {
	var out []string
	for _, kv := range os.Environ() {
		if !strings.HasPrefix(kv, "GANGLION_") && !strings.HasPrefix(kv, "NOTIFY_SOCKET=") &&
			!strings.HasPrefix(kv, "WATCHDOG_") && !strings.HasPrefix(kv, "JOURNAL_STREAM=") {
			out = append(out, kv)
		}
	}
	return out
}

// awaitAgent waits until the agent answers.
func (h *localHost) awaitAgent(ctx context.Context) error {
	return h.await(ctx, "start the agent", func() error {
		_, err := h.client.Version(ctx)
		if err != nil && !h.isAlive() {
			return finalError{errors.New("it ended by itself")}
		}
		return err
	})
}

// isAlive reports whether the host's agent runs.
func (h *localHost) isAlive() bool {
	if h.cmd == nil {
		return false
	}
	select {
	case <-h.exited:
		return false
	default:
		return true
	}
}

// kill ends the agent with SIGKILL, as a crash would; its copies live on.
func (h *localHost) kill() error {
	if err := h.cmd.Process.Kill(); err != nil {
		return h.wrapError(err)
	}
	<-h.exited
	return nil
}

// stop ends the agent as systemd does, with force if it takes too long.
func (h *localHost) stop() error {
	if !h.isAlive() {
		return nil
	}
	h.cmd.Process.Signal(syscall.SIGTERM) //nolint:errcheck // it may just have ended
	select {
	case <-h.exited:
		return nil
	case <-time.After(endTimeout):
	}
	return errors.Join(h.wrapError(fmt.Errorf("the agent did not end %s after SIGTERM", endTimeout)), h.kill())
}

// hostError is an error attributed to one host, whose agent log may explain it.
type hostError struct {
	host *localHost
	err  error
}

func (e *hostError) Error() string { return e.host.name + ": " + e.err.Error() }
func (e *hostError) Unwrap() error { return e.err }

func (h *localHost) wrapError(err error) error { return &hostError{h, err} }

// Close ends every agent and every process of the mesh, and removes its files.
func (m *Mesh) Close() error {
	var errs []error
	var ending sync.WaitGroup
	failed := make([]error, len(m.hosts))
	for i, h := range m.hosts {
		ending.Go(func() { failed[i] = h.stop() })
	}
	ending.Wait()
	errs = append(errs, failed...)

	var sessions []int
	for _, h := range m.hosts {
		found, err := sessionIDsOfCopies(h.dataDir())
		sessions, errs = append(sessions, found...), append(errs, err)
	}
	errs = append(errs, killProcesses(m.dir, sessions...))

	for _, h := range m.hosts {
		h.client.Close()
		h.reaped.Wait()
		h.finalLog = h.readLog()
		errs = append(errs, secretfiles.RemoveAll(h.dataDir()), netns.Remove(netns.Config{Dir: netns.NamespaceMountDir(h.dataDir(), false)}))
	}
	return errors.Join(append(errs, artifact.RemoveStore(m.dir))...) // RemoveStore can also delete read-only unpacked packages
}
