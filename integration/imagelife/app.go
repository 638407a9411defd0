//go:build linux

package imagelife

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/integration/images"
	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

// app is an image on the mesh, with what the test has last seen of its one copy.
type app struct {
	*life
	recipe
	name    string
	image   string // of the fixture; empty: name
	file    string // its declaration, on the leader
	version string // the content of /version that it must report
	digest  string
	copy    topology.CopyStatus
	hits    int
}

func (a *app) fixture() string {
	if a.image != "" {
		return a.image
	}
	return a.name
}

// host returns the host of the copy.
func (a *app) host() Host {
	if a.copy.Host == a.Leader.Name {
		return a.Leader
	}
	return a.Worker
}

// publish makes an archive the app's image, always under the same name. It returns that name,
// and the output of image push.
func (a *app) publish(t *testing.T, archive string) (name, out string) {
	t.Helper()
	switch a.source {
	case fromPush:
		f, err := os.Open(archive)
		must(t, err)
		defer f.Close()
		name = "localhost/" + a.name + ":1"
		out, err = a.try(f, "image", "push", name)
		must(t, err)
	case fromArchive:
		content, err := os.ReadFile(archive)
		must(t, err)
		a.Leader.write(t, a.name+".tar", content)
		name = "./" + a.name + ".tar"
	case fromRegistry:
		name = a.registry.Push(t, archive, "team/"+a.name+":1")
	}
	return name, out
}

// declare publishes the image and writes the app's file. update has more lines of that block.
func (a *app) declare(t *testing.T, update string) {
	t.Helper()
	name, _ := a.publish(t, images.Archive(t, a.fixture()))
	blocks := a.blocks
	if a.reloaded != "" {
		a.ganglion(t, "secret", "generate", a.name)
		blocks += fmt.Sprintf("\nsecret %q { on_change = \"signal\" }", a.name)
	}
	a.file = a.Leader.write(t, a.name+".hcl", fmt.Appendf(nil, `app %q {
  run {
    image   = %q
    network = "host"
    %s
  }
  stop {
    delay = "1ms"
    grace = "1m"
  }
  update {
    healthy_for = "100ms"
    %s
  }
  %s
}
`, a.name, name, a.run, update, blocks))
}

var (
	pinned = regexp.MustCompile(`digest += "(sha256:[0-9a-f]{64})"`)
	// smallPush matches the report of a push that sent less than a megabyte, but not nothing.
	smallPush = regexp.MustCompile(`of which [1-9][0-9.]* (Ki)?B were sent`)
)

// declaredDigest returns the digest of the app's image in the mesh.
func (a *app) declaredDigest(t *testing.T) string {
	t.Helper()
	out := a.ganglion(t, "show", a.name)
	m := pinned.FindStringSubmatch(out)
	if m == nil {
		t.Fatalf("show prints no digest:\n%s", out)
	}
	return m[1]
}

// pace is the time between two commands of a poll. Each starts a process.
const pace = 80 * time.Millisecond

// await repeats a ganglion command until accept takes its output.
func (a *app) await(t *testing.T, accept func(out string) error, args ...string) {
	t.Helper()
	waittest.Within(t, patience, "the output is accepted", func() error {
		out, err := a.try(nil, args...)
		if err == nil {
			err = accept(out)
		}
		if err != nil {
			time.Sleep(pace)
		}
		return err
	})
}

// awaitLog waits until the output of the app has the text.
func (a *app) awaitLog(t *testing.T, text string) {
	t.Helper()
	a.await(t, func(out string) error {
		if !strings.Contains(out, text) {
			return fmt.Errorf("logs lack %q", text)
		}
		return nil
	}, "logs", a.name)
}

// locate waits until the app has one ready copy whose process is not the given one, and notes it.
func (a *app) locate(t *testing.T, not int) {
	t.Helper()
	a.await(t, func(out string) error {
		var st topology.AppStatus
		if err := json.Unmarshal([]byte(out), &st); err != nil {
			return fmt.Errorf("%w in %s", err, out)
		}
		if len(st.Copies) != 1 || !st.Copies[0].Ready || st.Copies[0].Pid == 0 || st.Copies[0].Pid == not {
			return fmt.Errorf("want one ready copy, and not process %d: %+v", not, st.Copies)
		}
		a.copy = st.Copies[0]
		return nil
	}, "status", a.name, "-o", "json")
}

// keeps says which files of a copy must have lasted since its previous answer.
type keeps bool

const (
	keepsAll     keeps = true
	keepsVolumes keeps = false // and its scratch files must be gone
)

// answer waits for an answer of the copy, and checks its user, its version and its data.
func (a *app) answer(t *testing.T, k keeps) {
	t.Helper()
	got := a.ask(t)
	if got.UID != a.uid || got.Version != a.version {
		t.Fatalf("user %d answers with version %q, want %d and %q", got.UID, got.Version, a.uid, a.version)
	}
	if kept, want := got.Hits > a.hits, a.volume || k == keepsAll; a.hits > 0 && kept != want {
		t.Fatalf("%d hits after %d; want them kept: %v", got.Hits, a.hits, want)
	}
	// Further hits set the count apart from that of a fresh copy, even if a request to that is repeated.
	for a.hits = got.Hits; a.hits < 4; {
		a.hits = a.ask(t).Hits
	}
}

func (a *app) ask(t *testing.T) (got images.Answer) {
	t.Helper()
	addr := net.JoinHostPort("127.0.0.1", strconv.Itoa(a.copy.Ports[a.port]))
	waittest.Within(t, patience, "the copy answers", func() error {
		conn, err := rig.DialIn(context.Background(), "/run/netns/"+a.host().Netns, "tcp", addr)
		if err == nil {
			got, err = images.Ask(a.fixture(), conn)
		}
		return err
	})
	return got
}

// proc returns where the test finds a file of the copy's first process.
func (a *app) proc(name string) string {
	return a.host().Path(fmt.Sprintf("/proc/%d/%s", a.copy.Pid, name))
}

// killProcess kills the first process of the copy, and waits until the copy's other processes,
// which could still answer, are gone too.
func (a *app) killProcess(t *testing.T) {
	t.Helper()
	family := a.host().family(a.copy.Pid)
	_, err := a.host().run(nil, "sh", "-c", "kill -KILL "+strconv.Itoa(a.copy.Pid))
	must(t, err)
	waittest.Within(t, patience, "the copy runs again", func() error {
		for _, pid := range family {
			if _, err := os.Readlink(a.host().Path("/proc/" + pid + "/root")); err == nil { // a zombie has none
				return fmt.Errorf("process %s of the killed copy still runs", pid)
			}
		}
		return nil
	})
}

// awaitAdopted waits until the agent of the copy's host runs commands in the copy.
func (a *app) awaitAdopted(t *testing.T) {
	t.Helper()
	command := []string{"true"}
	if a.fixture() == "static" {
		command = []string{"/server", "-probe"}
	}
	a.await(t, func(string) error { return nil }, append([]string{"exec", a.name, "--"}, command...)...)
}
