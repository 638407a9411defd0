//go:build linux

package projects

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/integration/nspawn"
	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

func TestMain(m *testing.M) {
	code := m.Run()
	rig.RemoveBinary()
	os.Exit(code)
}

// patience bounds each command and each wait. It must hold on a starved machine.
const patience = 10 * time.Minute

// mesh is a running mesh. Commands run on this machine, in the network of the first host.
type mesh struct {
	t     *testing.T
	hosts []string
	env   []string // of the commands

	// Of the first host:
	addr, netns, socket, dataDir string
	root                         string // where this machine finds its files
	killAgent                    func() // and starts it again
}

// processMesh has hosts with the process driver.
func processMesh(t *testing.T, hosts int) *mesh {
	r := rig.New(t, hosts)
	r.Start()
	return meshAt(t, r, r.Hosts[0])
}

// meshAt returns the mesh of a rig, with h as its first host.
func meshAt(t *testing.T, r *rig.Rig, h *rig.Host) *mesh {
	m := &mesh{t: t, addr: h.Addr, netns: h.Netns(), socket: h.Socket(), dataDir: h.DataDir(), killAgent: func() {
		h.Kill()
		h.StartAgent()
	}}
	for _, h := range r.Hosts {
		m.hosts = append(m.hosts, h.Name)
	}
	return m
}

// systemdMesh has one host that boots systemd, and runs the packaged unit.
func systemdMesh(t *testing.T) *mesh {
	const addr, dataDir = "10.88.0.1", "/var/lib/ganglion"
	h := nspawn.Boot(t, nspawn.Options{Disk: dataDir})
	h.CopyIn(t, rig.Binary(t), "/usr/bin/ganglion", 0o755)
	h.CopyIn(t, "../../packaging/systemd/ganglion.service", "/etc/systemd/system/ganglion.service", 0o644)
	h.MustRun(t, "sh", "-ec", `ip link add eth0 type veth peer name eth1; ip addr add $0/24 dev eth0; ip link set eth0 up; ip link set eth1 up
		mkdir /etc/systemd/system/ganglion.service.d
		printf '[Service]\nRestart=no\nExecStart=\nExecStart=/usr/bin/ganglion agent --advertise %s --driver systemd\n' $0 >/etc/systemd/system/ganglion.service.d/test.conf
		systemctl start ganglion.service; ganglion init`, addr)
	t.Cleanup(func() {
		if t.Failed() {
			out, _ := h.Run(context.Background(), "journalctl", "--no-pager", "-n", "40")
			t.Logf("journal (the end):\n%s", out)
		}
	})
	return &mesh{
		t: t, hosts: []string{h.Name}, addr: addr, netns: "/run/netns/" + h.Netns, socket: h.Path("/run/ganglion/agent.sock"), dataDir: dataDir, root: h.Path("/"),
		killAgent: func() {
			h.MustRun(t, "sh", "-c", "systemctl kill --kill-whom=main -s KILL ganglion.service; systemctl restart ganglion.service")
		},
	}
}

// command prepares a ganglion command.
func (m *mesh) command(ctx context.Context, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, "nsenter", append([]string{"--net=" + m.netns, "--", rig.Binary(m.t)}, args...)...)
	cmd.Env = append([]string{
		"PATH=" + os.Getenv("PATH"), "HOME=" + m.t.TempDir(),
		"GANGLION_ADDR=unix:" + m.socket, "GANGLION_BUILDER=buildah", "GANGLION_ENGINE=none",
	}, m.env...)
	return cmd
}

// try returns both outputs and the exit code of a command.
func (m *mesh) try(stdin io.Reader, args ...string) (string, int) {
	m.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	cmd := m.command(ctx, args...)
	cmd.Stdin = stdin
	out, err := cmd.CombinedOutput()
	if err != nil && !errors.As(err, new(*exec.ExitError)) {
		m.t.Fatal(err)
	}
	return string(out), cmd.ProcessState.ExitCode()
}

// must runs a command that has to succeed and to print want.
func (m *mesh) must(want string, args ...string) string {
	m.t.Helper()
	return m.feed(nil, want, args...)
}

func (m *mesh) feed(stdin io.Reader, want string, args ...string) string {
	m.t.Helper()
	out, code := m.try(stdin, args...)
	if code != 0 || !strings.Contains(out, want) {
		m.t.Fatalf("ganglion %s: exit %d, want 0 and %q:\n%s", strings.Join(args, " "), code, want, out)
	}
	return out
}

// await repeats a command until it prints want.
func (m *mesh) await(want string, args ...string) {
	m.t.Helper()
	waittest.For(m.t, strings.Join(args, " "), func() error {
		if out, _ := m.try(nil, args...); !strings.Contains(out, want) {
			return fmt.Errorf("no %q in:\n%s", want, out)
		}
		return nil
	})
}

func (m *mesh) push(name, archive string) {
	m.t.Helper()
	f, err := os.Open(archive)
	if err != nil {
		m.t.Fatal(err)
	}
	defer f.Close()
	m.feed(f, "sha256:", "image", "push", name)
}

// fetch gets a URL from the first host, whatever its name. With a form it posts.
func (m *mesh) fetch(address string, form url.Values) (body string, err error) {
	client := http.Client{Timeout: patience, Transport: &http.Transport{DisableKeepAlives: true,
		DialContext: func(ctx context.Context, network, addr string) (net.Conn, error) {
			_, port, _ := net.SplitHostPort(addr)
			return rig.DialIn(ctx, m.netns, network, net.JoinHostPort(m.addr, port))
		}}}
	var resp *http.Response
	if form == nil {
		resp, err = client.Get(address)
	} else {
		resp, err = client.PostForm(address, form)
	}
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	return string(b), err
}

// shows waits until a page has all the texts.
func (m *mesh) shows(address string, texts ...string) {
	m.t.Helper()
	waittest.For(m.t, address, func() error {
		body, err := m.fetch(address, nil)
		for _, text := range texts {
			if err == nil && !strings.Contains(body, text) {
				err = fmt.Errorf("no %q in:\n%.2000s", text, body)
			}
		}
		return err
	})
}

func (m *mesh) post(address string, form url.Values, want string) {
	m.t.Helper()
	if body, err := m.fetch(address, form); err != nil || !strings.Contains(body, want) {
		m.t.Fatalf("post %s: %v, want %q in:\n%.2000s", address, err, want, body)
	}
}

func write(t *testing.T, dir, name, text string) {
	t.Helper()
	if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
}
