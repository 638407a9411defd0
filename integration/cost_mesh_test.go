package integration

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	ganglion "github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/internal/data/restic/restictest"
	"github.com/ganglion-mesh/ganglion/internal/eventlog"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

// meshSize holds all that differs between the two meshes of BenchmarkCostOfCommands.
type meshSize struct {
	apps        int // further apps, without copies
	eventBytes  int // on each host
	noisy       int // copies of the app noisy
	outputBytes int // of each of those copies
	releases    int // of the project site
	requests    int // to the app web
}

func (s meshSize) age() string {
	if s.apps == 0 && s.eventBytes == 0 {
		return "new"
	}
	return "old"
}

// costMesh is a mesh of three voters with the projects shop, site and broken, and the app noisy. All requests go to its first host.
type costMesh struct {
	*rig.Rig
	*ganglion.Client
	b      *testing.B
	ctx    context.Context
	size   meshSize
	host   *rig.Host
	socket *http.Client

	// The variables of an operation.
	runs                  int
	intentsJSON, prepared string
}

// shopProject has the copies that run. The ingress answers the requests for web itself.
const shopProject = `app "web" {
  count = 2
  run { command = ["sh", "-c", "echo listening; exec sleep 100000"] }
  update { healthy_for = "100ms" }
  port "http" {}
  route "web.test" {
    tls      = "off"
    redirect = "www.web.test"
  }
  route "www.test.internal" {
    tls      = "mesh"
    redirect = "www.web.test"
  }
}
app "db" {
  run { command = ["sh", "-c", "echo row >$STATE_DIR/row; exec sleep 100000"] }
  update { healthy_for = "100ms" }
  volume "data" {
    backup {
      to       = "disk"
      schedule = "@yearly"
      files    = true
    }
  }
}
app "files" {
  run { command = ["sleep", "100000"] }
  update { healthy_for = "100ms" }
  volume "data" {}
}
`

// workerApp has one copy, and a new version in each run.
const workerApp = `app "worker" {
  run {
    command = ["sleep", "100000"]
    env     = { RELEASE = "$N" }
  }
  update { healthy_for = "100ms" }
}
`

// siteApp is the pattern of the apps of the project site. They have no copies, so their changes wait for nothing.
const siteApp = `app "page%d" {
  count = 0
  run {
    command = ["sleep", "100000"]
    env     = { RELEASE = "$N" }
  }
}
`

// brokenApp fails, and is soon left alone.
const brokenApp = `app "crash%d" {
  run { command = ["sh", "-c", "echo no database >&2; exit 1"] }
  restart {
    limit       = 1
    backoff_max = "1h"
  }
}
`

// noisyApp takes the count and the number of lines, each of noisyLineBytes.
const noisyApp = `app "noisy" {
  count = %d
  run { command = ["sh", "-c", "seq -f 'level=info msg=served method=GET path=/api/entries status=200 took=12ms id=%%08.0f' %d; touch $STATE_DIR/full; exec sleep 100000"] }
  update { healthy_for = "100ms" }
}
`

const noisyLineBytes = 84

const memoryRule = `reflex "short" {
  when = "host.memory.available_ratio < 0.001"
  act  = [emit("memory-short")]
}
`

// numbered returns a pattern once for each number from first to before end.
func numbered(pattern string, first, end int) string {
	var all strings.Builder
	for i := first; i < end; i++ {
		fmt.Fprintf(&all, pattern, i)
	}
	return all.String()
}

func startCostMesh(b *testing.B, size meshSize) *costMesh {
	saving := newSavingMesh(b, 3)
	h := saving.Hosts[0]
	m := &costMesh{Rig: saving.Rig, Client: ganglion.New(ganglion.Config{Addr: "unix:" + h.Socket()}), b: b, ctx: b.Context(), size: size, host: h}
	m.socket = &http.Client{Transport: &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", h.Socket())
	}}}
	for _, host := range m.Rig.Hosts {
		saving.startAgent(host)
	}

	m.formMesh()
	m.addPastEvents()
	m.writeInputs()
	m.deployProjects(saving.repository)
	m.sendRequests()
	m.addIdleApps()
	m.awaitIdle()
	return m
}

func (m *costMesh) check(err error) {
	m.b.Helper()
	if err != nil {
		m.b.Fatal(err)
	}
}

func (m *costMesh) path(name string) string { return filepath.Join(m.host.Dir, m.expand(name)) }

func (m *costMesh) loginEnv() []string {
	return []string{"HOME=" + m.path("operator"), "GANGLION_ADDR=https://" + m.host.Addr + ":7947"}
}

// addPastEvents restarts each agent, also in the new mesh. So the first host is a follower in both meshes.
func (m *costMesh) addPastEvents() {
	for _, h := range slices.Backward(m.Rig.Hosts) {
		h.StopAgent()
		m.fillEventStore(h)
		rig.Await(m.b, func() error {
			if m.Leader() == h {
				return errors.New(h.Name + " still leads")
			}
			return nil
		})
		h.StartAgent()
		m.AwaitHosts(len(m.Rig.Hosts))
	}
	m.awaitIdle() // the hosts publish these events
}

// fillEventStore records events while the agent of h is stopped. Three quarters are vitals, and the rest are restarts
// of apps, among them those that the operations ask about.
func (m *costMesh) fillEventStore(h *rig.Host) {
	recorder, err := eventlog.OpenRecorder(eventlog.RecorderConfig{Dir: filepath.Join(h.DataDir(), "events"), Host: h.Name})
	m.check(err)
	written := 0
	record := func(subject string, data events.Payload, cause string) (id string) {
		e, err := recorder.AppendQuietly(eventlog.New(subject, data).With(cause, 1))
		m.check(err)
		written += len(must(e.MarshalJSON()))
		return e.ID
	}

	apps := strings.Fields("web " + numbered("crash%d ", 0, 8) + numbered("idle%d ", 0, m.size.apps))
	for i := 0; written < m.size.eventBytes; i++ {
		for range 9 {
			record(eventlog.HostSubject(h.Name), events.HostVitals{CPU: 0.0123, Memory: 0.4567, Disk: 0.289, Copies: 14}, "")
		}
		subject := eventlog.AppSubject(apps[i%len(apps)], "0")
		id := record(subject, events.AppExited{Pid: 1000 + i, Code: new(1), RanMS: 3600e3}, "")
		id = record(subject, events.AppStarted{Pid: 1001 + i, Version: "0123456789ab", Start: 2}, id)
		record(subject, events.AppReady{Version: "0123456789ab", AfterMS: 500}, id)
	}
	m.check(recorder.Close())
}

// formMesh prints the time from init until all three hosts vote.
func (m *costMesh) formMesh() {
	begun := time.Now()
	m.host.Must("init", "--name", "test")
	token := m.Token()
	for _, h := range m.Rig.Hosts[1:] {
		h.Must("join", m.host.Addr, "--token", token)
	}
	awaitAllVoters(m.b, m.Rig)
	if m.size.age() == "new" {
		fmt.Printf("init, two joins, and the wait for three voters: %.2f s\n", time.Since(begun).Seconds())
	}
}

// writeInputs writes the files that the operations read.
func (m *costMesh) writeInputs() {
	m.host.File("shop.hcl", shopProject)
	m.host.File("rule.hcl", memoryRule)
	m.host.File("rule.story", "1s host host.memory.available_ratio = 0.0001\n30s end\n")
	m.host.File("mailer.service", "[Service]\nExecStart=/bin/sleep 100000\nRestart=always\nUser=nobody\n")
	m.host.File("blog.yaml", "name: blog\nservices:\n  web: {image: blog, restart: always}\n")
	m.host.File("package.hcl", "app \"packed\" {\n count = 0\n run {\n artifact = \"./tree\"\n command = [\"./0/0\"]\n }\n}\n")

	content := make([]byte, 2000)
	for i := range *costFiles {
		rand.Read(content)
		dir := m.path(fmt.Sprint("tree/", i/100))
		m.check(errors.Join(os.MkdirAll(dir, 0o755), os.WriteFile(filepath.Join(dir, strconv.Itoa(i)), content, 0o755)))
	}
}

func (m *costMesh) deployProjects(repository string) {
	h := m.host
	h.File("mesh.hcl", fmt.Sprintf(lostTarget, repository)+memoryRule+`ingress { hosts = ["h1"] }`+"\n")
	h.File("broken.hcl", numbered(brokenApp, 0, 8))
	h.File("noisy.hcl", fmt.Sprintf(noisyApp, m.size.noisy, m.size.outputBytes/noisyLineBytes))
	h.File("worker.hcl", m.expand(workerApp))
	m.check(m.prepareRun(operation{prepare: `echo ` + restictest.Password + ` | ganglion secret set restic-password
		ganglion mesh set reflex_stage=off
		ganglion apply mesh.hcl
		ganglion apply --detach --set broken broken.hcl
		ganglion apply --set shop shop.hcl
		ganglion apply worker.hcl
		ganglion apply --set loud noisy.hcl
		ganglion backup now db
		token=$(ganglion token create --role operator --grant read:shop --grant 'write:s*' --grant read:loud --grant read:broken)
		env ` + strings.Join(m.loginEnv(), " ") + ` ganglion login $ADDR --token "$token"`}))

	for range m.size.releases {
		m.check(m.prepareRun(operation{declared: numbered(siteApp, 0, 5)}))
		m.check(m.apply("declared.hcl", "site"))
	}
	waittest.Within(m.b, 5*time.Minute, "the noisy copies have written all", func() error {
		if full := must(filepath.Glob(m.path("../h?/data/apps/noisy/*/state/full"))); len(full) != m.size.noisy {
			return fmt.Errorf("only %d have", len(full))
		}
		return nil
	})
}

// apply does in Go what the command does.
func (m *costMesh) apply(file, project string) error {
	declared, err := m.LoadWith(m.ctx, m.path(file), ganglion.LoadOptions{Set: project})
	if err != nil {
		return err
	}
	return awaitChange(m.Apply(m.ctx, declared))
}

func (m *costMesh) sendRequests() {
	transport := &http.Transport{DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
		return m.host.Dial(ctx, network, m.host.Addr+":80")
	}}
	defer transport.CloseIdleConnections()
	for i := range m.size.requests {
		rig.Await(m.b, func() error {
			resp, err := transport.RoundTrip(must(http.NewRequest(http.MethodGet, fmt.Sprint("http://web.test/order/", i), nil)))
			if err != nil {
				return err
			}
			if resp.Body.Close(); resp.StatusCode != http.StatusPermanentRedirect {
				return errors.New(resp.Status)
			}
			return nil
		})
	}
}

// addIdleApps prints the cost of each apply. The last one has 900 apps, if the mesh gets so many.
func (m *costMesh) addIdleApps() {
	const batch = 900
	for first := 0; first < m.size.apps; {
		end := first + (m.size.apps-first-1)%batch + 1
		m.host.File("idle.hcl", numbered(sleepers("idle%d", 0), first, end))
		m.awaitIdle()
		c, err := m.measureOnce(operation{command: "apply idle.hcl", writes: true}, m.runCommand)
		m.check(err)
		fmt.Printf("apply of %d apps beside %d: %.2f s of CPU time, %.2f s wall\n", end-first, first, c.cpu.Seconds(), c.wall.Seconds())
		first = end
	}
}
