package cli

import (
	"bytes"
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/integration/virtual"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/dashboard/overview"
	"github.com/ganglion-mesh/ganglion/internal/dashboard/watch"
	"github.com/ganglion-mesh/ganglion/internal/lib/hidden"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
)

// survivor types commands on one host of a mesh in virtual time.
type survivor struct {
	t *testing.T
	*virtual.Host
}

// want runs a command line, and checks its exit code, its duration and parts of its output. A part
// that begins with ! must be absent.
func (s survivor) want(line string, code int, within time.Duration, parts ...string) result {
	s.t.Helper()
	var out, errs bytes.Buffer
	c := &cli{in: strings.NewReader(""), out: &out, errs: &errs, env: func(string) (string, bool) { return "", false }, agent: s.Client}
	begun := time.Now()
	got := result{c.run(s.t.Context(), strings.Fields(line)), out.String(), errs.String()}
	took, text := time.Since(begun), strings.Join(strings.Fields(got.out+got.errs), " ")
	s.t.Logf("%s$ %s: exit %d after %s\n%s%s", s.Name, line, got.code, took, got.out, got.errs)
	if got.code != code || took > within {
		s.t.Errorf("%s: exit %d after %s, want %d within %s", line, got.code, took, code, within)
	}
	for _, part := range parts {
		if part, absent := strings.CutPrefix(part, "!"); strings.Contains(text, part) == absent {
			s.t.Errorf("%s: output has %q: %t", line, part, absent)
		}
	}
	return got
}

const (
	atOnce       = time.Second / 2
	afterTheWait = 20 * time.Second
)

// withShop forms a mesh with web on each host, and the singleton db with a volume on h1.
func withShop(t *testing.T, hosts int, f func(t *testing.T, m *virtual.Mesh)) {
	virtual.Run(t, virtual.Config{Hosts: hosts, Seed: 41, Labels: map[string]map[string]string{"h1": {"disk": "fast"}}}, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		db := virtual.App("db", 1)
		db.Count, db.Singleton, db.Place.Require, db.Volumes = nil, true, []string{"disk == 'fast'"}, map[string]intent.Volume{"data": {}}
		m.Apply(virtual.App("web", hosts), db)
		m.AwaitReady(time.Minute, "web", hosts)
		m.AwaitReady(time.Minute, "db", 1)
		virtual.Sleep(30 * time.Second) // the versions are proved
		f(t, m)
	})
}

func TestReadCommandsAnswerWithoutAQuorum(t *testing.T) {
	withShop(t, 3, func(t *testing.T, m *virtual.Mesh) {
		m.AwaitVoters(time.Minute, 3)
		m.Host("h2").Crash()
		m.Host("h3").Crash()
		h1 := survivor{t, m.Host("h1")}
		h1.want("status", 1, afterTheWait, "no leader: 2 of 3 voters are lost", "degraded 1/3") // before gossip knows
		virtual.Sleep(30 * time.Second)
		const lost, remedy, source = "no leader: 2 of 3 voters are lost (h2, h3)", "ganglion recover --lost h2,h3", "This is what h1 and the hosts that it reaches know"
		h1.want("status", 1, atOnce, lost, remedy, source, "degraded 1/3", "degraded 0/1", "!is replaced")
		h1.want("status web", 1, atOnce, lost, "h1 running yes", "host h2 does not answer")
		h1.want("status web -o json", 1, atOnce, lost, `"stale": true`)
		h1.want("status nothing", 1, atOnce, lost)
		h1.want("status -f", 1, time.Minute, lost, source, "web degraded 1/3 ready")
		h1.want("hosts", 1, atOnce, lost, "h1 alive voter", "h3 failed voter")
		h1.want("peers", 1, atOnce, lost, "yes no yes", "yes no no")
		h1.want("mesh", 1, atOnce, lost, "- h1,")
		h1.want("show", 1, atOnce, lost, `app "db"`, "count = 3")
		h1.want("logs db", 0, atOnce, lost)
		h1.want("why db", 0, 2*time.Second, "No leader: 2 of 3 voters are lost (h2, h3).", remedy)
		h1.want("scale web 2", 1, afterTheWait, lost, remedy, "nothing was changed", "!try again")
		h1.want("start db --local", 1, 6*time.Second, "nothing has started", "lease", lost)
		h1.want("stop web --local", 0, atOnce)
		h1.want("start web --local", 0, 2*time.Second, "started on host h1")

		file := filepath.Join(t.TempDir(), "saved")
		h1.want("snapshot save "+file, 0, atOnce, lost, "saved without a leader", "2 apps", "with the mesh's keys")
		if _, err := client.New(hidden.With(client.Config{}, h1.Client)).Apps(t.Context()); api.CodeOf(err) != api.CodeNoLeader {
			t.Errorf("a read that has not asked for a stale answer: %v", err)
		}

		m.Host("h2").Start()
		m.Host("h3").Start()
		m.AwaitReady(time.Minute, "db", 1)
		h1.want("status -o json", 0, atOnce, "!stale", "!no leader")
		h1.want("snapshot restore --yes "+file, 0, afterTheWait, "restored")
	})
}

// A restarted agent has forgotten the failed hosts, and Raft applies no entry without a leader.
func TestRestartedAgentShowsStatusAndHostsWithoutAQuorum(t *testing.T) {
	withShop(t, 3, func(t *testing.T, m *virtual.Mesh) {
		m.AwaitVoters(time.Minute, 3)
		for _, h := range m.Up() {
			h.Crash()
		}
		h1 := survivor{t, m.Host("h1")}
		h1.Start()
		h1.want("status", 1, afterTheWait, "ganglion recover --lost h2,h3", "degraded 1/3")
		h1.want("hosts", 1, atOnce, "no leader: 2 of 3 voters are lost (h2, h3)", "h1 alive voter", "h2 failed voter")
		h1.want("show web", 1, atOnce, "count = 3")
		h1.want("snapshot save "+filepath.Join(t.TempDir(), "saved"), 0, atOnce, "2 apps", "with the mesh's keys")
	})
}

// The page and top draw this overview. They are opened after the loss, so they have seen no app.
func TestOverviewWithoutAQuorum(t *testing.T) {
	withShop(t, 3, func(t *testing.T, m *virtual.Mesh) {
		m.AwaitVoters(time.Minute, 3)
		m.Host("h2").Crash()
		m.Host("h3").Crash()
		virtual.Sleep(30 * time.Second)
		ctx, cancel := context.WithTimeout(t.Context(), atOnce)
		defer cancel()
		var shown overview.Overview
		watch.Run(ctx, client.New(hidden.With(client.Config{}, m.Host("h1").Client)), func(o overview.Overview) { shown = o })
		says := slices.ContainsFunc(shown.Troubles, func(t troubles.Trouble) bool {
			return t.Text == "No leader: 2 of 3 voters are lost (h2, h3)." && t.Command == "ganglion recover --lost h2,h3"
		})
		if !says || !shown.Leaderless || shown.Level != troubles.Critical || len(shown.Apps) != 2 || len(shown.Hosts) != 3 {
			t.Errorf("%+v", shown)
		}
	})
}

func TestReadingWaitsOutAnElection(t *testing.T) {
	withShop(t, 4, func(t *testing.T, m *virtual.Mesh) {
		m.AwaitVoters(time.Minute, 3)
		m.Leader().Crash()
		for _, h := range m.Up() {
			survivor{t, h}.want("hosts", 0, afterTheWait, "leader", "!no leader")
		}
		for _, h := range m.Up() {
			h.Crash()
		}
		for _, name := range []string{"h1", "h2", "h3", "h4"} {
			m.Host(name).Start()
		}
		survivor{t, m.Host("h4")}.want("status", 0, afterTheWait, "!no leader")
	})
}

func TestReadingWithoutAQuorumOnAHostThatDoesNotVote(t *testing.T) {
	withShop(t, 4, func(t *testing.T, m *virtual.Mesh) {
		voters := m.AwaitVoters(time.Minute, 3)
		m.Host(voters[1]).Crash()
		m.Host(voters[2]).Crash()
		virtual.Sleep(30 * time.Second)
		for _, h := range m.Up() {
			s := survivor{t, h}
			s.want("status", 1, atOnce, "no leader: 2 of 3 voters are lost", "what "+voters[0]+" and", "degraded 2/4")
			s.want("status nothing", 1, atOnce, "no leader: 2 of 3 voters are lost")
			s.want("show web", 1, atOnce, "count = 4")
			s.want("scale web 2", 1, afterTheWait, "no leader: 2 of 3 voters are lost", "!try again")
		}
	})
}

func TestReadCommandsShowLastStateAndRemedyWhenTheOnlyVoterIsLost(t *testing.T) {
	withShop(t, 2, func(t *testing.T, m *virtual.Mesh) {
		m.Host("h1").Crash()
		virtual.Sleep(30 * time.Second)
		h2 := survivor{t, m.Host("h2")}
		const lost, remedy = "no leader: the only voter is lost (h1)", "ganglion recover --lost h1"
		h2.want("status", 1, atOnce, lost, remedy, "web", "degraded 1/")
		h2.want("hosts", 1, atOnce, lost, "h1 failed voter", "h2 alive agent none 1")
		h2.want("show", 1, atOnce, lost, "!nothing is declared")
		h2.want("scale web 1", 1, afterTheWait, lost, remedy)
	})
}

func TestLeavingAMeshWithoutALeaderNeedsForceAndKeepsData(t *testing.T) {
	withShop(t, 3, func(t *testing.T, m *virtual.Mesh) {
		m.AwaitVoters(time.Minute, 3)
		h1 := survivor{t, m.Host("h1")}
		rows := filepath.Join(h1.CopyDir("db/0"), "rows")
		if err := os.MkdirAll(filepath.Dir(rows), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(rows, []byte("1"), 0o600); err != nil {
			t.Fatal(err)
		}
		m.Host("h2").Crash()
		m.Host("h3").Crash()
		virtual.Sleep(30 * time.Second)
		const remedy = "ganglion recover --lost h2,h3"
		h1.want("init", 1, atOnce, remedy, "ganglion leave --force")
		h1.want("leave --yes", 1, atOnce, remedy, "ganglion leave --force")
		h1.want("leave --force", exitUsage, atOnce, "snapshot save", "--yes")
		h1.MayLeave()
		h1.want("leave --force --yes", 0, time.Minute, "has left", "stays in apps/", "ganglion remove h1 --force")
		if running := m.History().Running("web"); len(running) > 0 {
			t.Errorf("still running: %v", running)
		}
		if _, err := os.Stat(rows); err != nil {
			t.Errorf("the data of db: %v", err)
		}
		m.Host("h2").Start()
		m.Host("h3").Start()
		m.Leader()
		survivor{t, m.Host("h2")}.want("remove h1 --force --yes", 0, time.Minute, "h1: removed")
	})
}
