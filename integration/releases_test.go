package integration

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

// oneOfEachKind declares an app of each kind; all but the schedule run on. %[1]s is the
// package, %[2]s the directory of a witness.
const oneOfEachKind = `
app "web" {
  count = 3
  run {
    command = ["/bin/sh", "-c", "echo $GANGLION_COPY >>$STATE_DIR/kept; echo copy $GANGLION_COPY begins; exec /usr/bin/python3 -m http.server -d $STATE_DIR $PORT_HTTP"]
  }
  port "http" {
    static = 8080
  }
  check "http" {}
}
app "one" {
  singleton = true
  run { command = ["/bin/sleep", "100000"] }
}
app "each" {
  per_host = true
  run { command = ["/bin/sleep", "100000"] }
}
app "still" {
  per_host = true
  run { command = ["/bin/sleep", "100000"] }
}
app "packed" {
  count = 2
  run {
    command  = ["./run"]
    artifact = %[1]q
  }
}
app "due" {
  schedule = "@every 2s"
  run { command = ["/bin/sh", "-c", "echo run >>%[2]s/due"] }
}
`

// A mesh is upgraded from the previous release host by host, the leader last, and downgraded,
// the leader first. In each mix every host serves reads and writes, and no copy is restarted
// or moved.
func TestHostsOfTwoReleasesMix(t *testing.T) {
	t.Parallel()
	before := rig.Released(t, rig.LastRelease)
	r := rig.New(t, 3)
	now := r.Hosts[0].Binary
	for _, h := range r.Hosts {
		h.Binary = before
	}
	r.Start()
	awaitVoters(t, r, 3)
	m := newMix(t, r, before)
	for _, h := range r.Hosts {
		hears(t, h, firstNATS(h))
	}
	m.upgrade(now)
	m.goBack()
	m.stopped.Must("start", "--local", m.stoppedCopy)
	m.ready["still"] = 3
	rig.Await(t, func() (err error) { m.runs, err = m.running(m.stopped); return err })
	m.restart(m.stopped, now, (*rig.Host).StopAgent) // reads its files after the previous release has rewritten them
	for _, h := range r.Hosts {
		m.checkLog(h)
	}
}

func (m *mix) upgrade(now string) {
	m.t.Helper()
	for i := range m.r.Hosts {
		h := m.next(now, false)
		m.restart(h, now, (*rig.Host).StopAgent)
		switch i {
		case 0:
			m.leaveTraces(h)
		case 1:
			m.checkStory()
			m.killCopy()
		case 2:
			return // other tests cover a mesh of one release
		}
		m.checkCommands()
	}
}

func (m *mix) goBack() {
	m.t.Helper()
	saved := filepath.Join(m.r.Hosts[0].Dir, "mesh.snap")
	m.r.Hosts[0].Must("snapshot", "save", saved)
	for i := range m.r.Hosts {
		h := m.next(m.before, true)
		m.restart(h, m.before, (*rig.Host).StopAgent)
		h.Must("snapshot", "inspect", saved)
		m.checkCommands()
		if i == 1 {
			m.checkStory()
			m.killCopy()
			leader := m.r.Leader()
			m.restart(leader, leader.Binary, (*rig.Host).Kill)
		}
	}
}

// mix is a mesh whose hosts run two releases.
type mix struct {
	t      *testing.T
	r      *rig.Rig
	before string // binary of the release before
	w      witness
	file   string
	ready  map[string]int // how many copies of each app are to be ready
	runs   map[string]int // process id by host and copy
	count  int            // of applies
	due    int            // runs of the schedule

	stopped     *rig.Host // one copy is stopped there, by that host alone
	stoppedCopy string
}

func newMix(t *testing.T, r *rig.Rig, before string) *mix {
	t.Helper()
	m := &mix{
		t: t, r: r, before: before, w: newWitness(t),
		ready: map[string]int{"web": 3, "one": 1, "each": 3, "still": 3, "packed": 2},
	}
	h := r.Hosts[0]
	dir := packageDir(t, filepath.Join(h.Dir, "package"), 7, 1<<20)
	m.file = h.File("kinds.hcl", fmt.Sprintf(oneOfEachKind, dir, m.w.dir))
	if err := os.WriteFile(filepath.Join(m.w.dir, "due"), nil, 0o666); err != nil {
		t.Fatal(err)
	}
	if err := os.Chmod(filepath.Join(m.w.dir, "due"), 0o666); err != nil { // whatever the umask
		t.Fatal(err)
	}
	h.Must("apply", m.file)
	rig.Await(t, func() (err error) { m.runs, err = m.running(h); return err })
	return m
}

// next returns a host that does not run a binary yet: the leader first, or last.
func (m *mix) next(binary string, leaderFirst bool) *rig.Host {
	m.t.Helper()
	leader := m.r.Leader()
	left := slices.DeleteFunc(slices.Clone(m.r.Hosts), func(h *rig.Host) bool { return h.Binary == binary })
	slices.SortStableFunc(left, func(a, b *rig.Host) int {
		if a == b || a != leader && b != leader {
			return 0
		}
		if (a == leader) == leaderFirst {
			return -1
		}
		return 1
	})
	return left[0]
}

// restart ends the agent of a host and starts it again, from a binary.
func (m *mix) restart(h *rig.Host, binary string, end func(*rig.Host)) {
	m.t.Helper()
	begun := time.Now()
	end(h)
	h.Binary = binary
	h.StartAgent()
	m.check()
	m.t.Logf("%s runs %s; checked after %s", h.Name, binary, time.Since(begun).Round(time.Millisecond))
}

// leaveTraces makes a host of this release write state that the previous release must read
// later: a package that all hosts run, and the local stop of a copy.
func (m *mix) leaveTraces(h *rig.Host) {
	m.t.Helper()
	dir := packageDir(m.t, filepath.Join(h.Dir, "later"), 8, 1<<20)
	h.Must("apply", h.File("later.hcl", everywhere("later", dir)))
	m.stopped = h
	for key := range m.runs {
		if host, id, _ := strings.Cut(key, " "); host == h.Name && strings.HasPrefix(id, "still/") {
			m.stoppedCopy = id
		}
	}
	h.Must("stop", "--local", m.stoppedCopy)
	m.ready["later"], m.ready["still"] = 3, 2
	rig.Await(m.t, func() (err error) {
		m.runs, err = m.running(h)
		if pid := m.runs[h.Name+" "+m.stoppedCopy]; pid > 0 {
			err = errors.Join(err, fmt.Errorf("%s still runs", m.stoppedCopy))
		}
		return err
	})
}

// killCopy kills one copy of the web app, and waits until it has restarted with its state.
func (m *mix) killCopy() {
	m.t.Helper()
	st, _ := awaitReady(m.t, m.r.Hosts[0], "web", m.ready["web"]) // an unreported copy has pid 0
	c := st.Copies[m.count%len(st.Copies)]
	if err := syscall.Kill(c.Pid, syscall.SIGKILL); err != nil {
		m.t.Fatal(err)
	}
	rig.Await(m.t, func() error {
		now, err := m.running(m.r.Hosts[0])
		key := c.Host + " " + c.ID
		if err == nil && now[key] == c.Pid {
			err = errors.New("the killed copy is not known to have ended")
		}
		if err == nil {
			m.runs[key] = now[key]
		}
		return err
	})
}

// check verifies that every host reports the same running copies as before.
func (m *mix) check() {
	m.t.Helper()
	m.r.AwaitHosts(3)
	awaitVoters(m.t, m.r, 3)

	for _, h := range m.r.Hosts {
		rig.Await(m.t, func() error {
			now, err := m.running(h)
			if err == nil && !maps.Equal(now, m.runs) {
				err = fmt.Errorf("%s: copies run as %v, and ran as %v", h.Name, now, m.runs)
			}
			return err
		})
	}
	if err := m.eachState("web", func(id string) string { return id + "\n" }); err != nil {
		m.t.Error(err)
	}
	rig.Await(m.t, func() error {
		b, err := os.ReadFile(filepath.Join(m.w.dir, "due"))
		if n := strings.Count(string(b), "\n"); err == nil && n <= m.due {
			err = fmt.Errorf("the schedule has not run again after %d times", n)
		} else if err == nil {
			m.due = n
		}
		return err
	})
}

// running returns the process ids of the copies, once all are ready. It omits the schedule and
// the app that tell applies.
func (m *mix) running(h *rig.Host) (map[string]int, error) {
	out := map[string]int{}
	for app, want := range m.ready {
		st, err := status(h, app)
		if err != nil {
			return nil, err
		}
		if st.Ready != want {
			return nil, fmt.Errorf("%s: %d of %d ready: %+v", app, st.Ready, want, st.Copies)
		}
		for _, c := range st.Copies {
			if c.Pid > 0 && app != "one" { // a singleton is restarted where leaders change faster than its lease is renewed
				out[c.Host+" "+c.ID] = c.Pid
			}
		}
	}
	return out, nil
}

// checkCommands runs commands that read and write on every host.
func (m *mix) checkCommands() {
	m.t.Helper()
	for _, h := range m.r.Hosts {
		m.checkCommandsOn(h)
	}
	rig.Await(m.t, func() error { return m.hasTold(m.r.Hosts[0]) })
}

// checkHostsOn wants all hosts alive and without a note. Two restarts in a row can meet two probes of a port, which then
// counts as closed until the next probe. So that note alone may take time to end.
func (m *mix) checkHostsOn(h *rig.Host) {
	m.t.Helper()
	closedPort := func(x api.Host) bool { return strings.Contains(x.Note, "cannot be reached at port") }
	unwell := func(x api.Host) bool { // other tests may fill the machine
		return x.Status != "alive" || x.Note != "" && !closedPort(x) && !strings.HasPrefix(x.Note, "its agent lacks CPU time")
	}
	rig.Await(m.t, func() error {
		var hosts []api.Host
		if err := json.Unmarshal([]byte(h.Must("hosts", "-o", "json")), &hosts); err != nil || len(hosts) != 3 || slices.ContainsFunc(hosts, unwell) {
			m.t.Errorf("%s: hosts are %+v, %v", h.Name, hosts, err)
		} else if i := slices.IndexFunc(hosts, closedPort); i >= 0 {
			return fmt.Errorf("%s: %s", h.Name, hosts[i].Note)
		}
		return nil
	})
}

func (m *mix) checkCommandsOn(h *rig.Host) {
	m.t.Helper()
	if out := h.Must("status"); !strings.Contains(out, "packed") {
		m.t.Errorf("%s: status prints %s", h.Name, out)
	}

	m.checkHostsOn(h)
	if out, errs, code := h.CLI("plan", m.file); code != 0 {
		m.t.Errorf("%s: what runs would be changed: exit %d: %s%s", h.Name, code, out, errs)
	}

	m.tell(h)
	out := h.Must("logs", "web")
	for n := range 3 {
		if !strings.Contains(out, fmt.Sprintf("copy %d begins", n)) {
			m.t.Errorf("%s: logs print nothing of web/%d: %s", h.Name, n, out)
		}
	}

	told := recorded(m.t, h)
	if len(told) != 3 {
		m.t.Errorf("%s: events are of %d hosts", h.Name, len(told))
	}
	told.gapless(m.t)
}

// tell applies another version of an app whose copies are on all hosts.
func (m *mix) tell(h *rig.Host) {
	m.t.Helper()
	m.count++
	h.Must("apply", "--detach", h.File("told.hcl", fmt.Sprintf(`app "told" {
  per_host = true
  run {
    command = ["/bin/sh", "-c", "echo %d >$STATE_DIR/told; exec sleep 100000"]
  }
  restart { limit = 1000 }
  update {
    parallel    = 3
    healthy_for = "100ms"
  }
}`, m.count)))
}

// hasTold returns an error until the version that tell applied last runs on all hosts.
func (m *mix) hasTold(h *rig.Host) error {
	st, err := status(h, "told")
	if err == nil && (st.Ready != 3 || st.State != topology.AppSteady) {
		err = fmt.Errorf("%d of 3 ready: %+v", st.Ready, st)
	}
	return errors.Join(err, m.eachState("told", func(string) string { return fmt.Sprintf("%d\n", m.count) }))
}

// eachState checks the beginning of the state file of each copy of an app.
func (m *mix) eachState(app string, want func(id string) string) (err error) {
	for _, h := range m.r.Hosts {
		kept, _ := filepath.Glob(filepath.Join(h.DataDir(), "apps", app, "*", "state", "*"))
		if len(kept) != 1 {
			err = errors.Join(err, fmt.Errorf("%s has %v of %s", h.Name, kept, app))
		}
		for _, path := range kept {
			id := filepath.Base(filepath.Dir(filepath.Dir(path)))
			if b, bad := os.ReadFile(path); bad != nil || !strings.HasPrefix(string(b), want(id)) {
				err = errors.Join(err, fmt.Errorf("%s has %q, %w", path, b, bad))
			}
		}
	}
	return err
}

// checkStory checks that every host receives the events of every host.
func (m *mix) checkStory() {
	m.t.Helper()
	begun, killed := time.Now(), time.Time{}
	for _, h := range m.r.Hosts {
		rig.Await(m.t, func() error {
			err := heardSince(h, begun, len(m.r.Hosts))
			if err != nil && time.Since(killed) > 3*time.Second { // servers that have not found each other yet pass nothing on
				killed = time.Now()
				m.causeEvents()
			}
			return err
		})
	}
}

// causeEvents makes each host emit events: it kills the copies of the app that tell applies.
func (m *mix) causeEvents() {
	m.t.Helper()
	st, _ := awaitReady(m.t, m.r.Hosts[0], "told", len(m.r.Hosts))
	for _, c := range st.Copies {
		if c.Pid > 0 {
			_ = syscall.Kill(c.Pid, syscall.SIGKILL) // the status may still name a killed process
		}
	}
}

var bad = regexp.MustCompile(`(?m)^.*(panic: |fatal error: |"level":"ERROR"|level=ERROR|DATA RACE).*$`)

func (m *mix) checkLog(h *rig.Host) {
	m.t.Helper()
	b, err := os.ReadFile(filepath.Join(h.Dir, "agent.log"))
	if err != nil {
		m.t.Fatal(err)
	}
	for _, line := range bad.FindAllString(string(b), 10) {
		if strings.Contains(line, "address already in use") {
			continue // the NATS server is started again a moment later
		}
		m.t.Errorf("%s logged %s", h.Name, line)
	}
}

// A reflex drains its host with the permit of a leader of the other release.
func TestReflexDrainsItsHostWhenTheLeaderRunsAnotherRelease(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name string
		old  int // index of the host that runs the release
	}{
		{"leader of the last", 0},
		{"agent of the last", 1},
	} {
		t.Run(c.name, func(t *testing.T) {
			binary := rig.Released(t, rig.LastRelease)
			r := rig.New(t, 2) // the first alone votes
			r.Hosts[c.old].Binary = binary
			r.Start()
			leader, host := r.Hosts[0], r.Hosts[1]
			leader.Must("mesh", "set", "reflex_stage=off")
			leader.Must("apply", leader.File("flee.hcl", `reflex "flee" {
  when     = "leader.known && !leader.self"
  act      = [drain_self()]
  cooldown = "1s"
  limit    = "1/10m"
}`))
			waittest.Within(t, 150*time.Second, "the reflex acts", func() error { // a starved host waits a minute
				var hosts []api.Host
				err := json.Unmarshal([]byte(leader.Must("hosts", "-o", "json")), &hosts)
				if !slices.ContainsFunc(hosts, func(h api.Host) bool { return h.Name == host.Name && h.Drain != topology.DrainNone }) {
					return errors.Join(err, fmt.Errorf("%s is not drained: %s", host.Name, host.Must("reflex", "history")))
				}
				return nil
			})
		})
	}
}
