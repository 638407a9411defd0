package pairs

import (
	"cmp"
	"context"
	"crypto/sha256"
	"crypto/tls"
	"fmt"
	"math/rand/v2"
	"net"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/integration/pairs/ledger"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/data/restic"
	"github.com/ganglion-mesh/ganglion/internal/data/restic/restictest"
	"github.com/ganglion-mesh/ganglion/internal/lib/hidden"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

// hosts are those of each world.
var hosts = []string{"h1", "h2", "h3", "h4"}

// world is a mesh of hosts, virtual or real, whose ledgers write to a book.
type world interface {
	// equip gives an app the steady ledger as its program, and its volumes their paths.
	equip(app *intent.App, image bool)
	// command returns the command of an equipped app with another behaviour. A failing one is another executable.
	command(steady []string, b ledger.Behaviour) []string
	// hostFiles returns a directory that all hosts allow apps to mount. Its subdirectory HOST stands for that host's disk.
	hostFiles() string
	// mountPoint returns a path at which an app can mount it.
	mountPoint(image bool) string
	// pass lets time pass.
	pass(time.Duration)
	note(line string)

	agent(host string) *wire.Client // nil: none runs
	// transport returns a new transport to the socket of a host's agent.
	transport(host string) http.RoundTripper
	addr(host string) string
	dataDir(host string) string

	// still calls f while nothing on a host writes.
	still(host string, f func())

	start(host string) // the host and its agent, as far as they are off
	kill(host string)  // the agent
	powerOff(host string)
	// cut blocks the links for which it returns true, and restores all others.
	cut(func(a, b string) bool)
	// leaveRoom sets the free bytes of a host's disk; a negative number makes it large again.
	leaveRoom(host string, free int64)
	// leaveInodes does the same for inodes.
	leaveInodes(host string, free int)
	// dial connects from a host to an address of the world's own network.
	dial(ctx context.Context, from, addr string) (net.Conn, error)
}

// history is one run of apps through operations and faults.
type history struct {
	t     *testing.T
	world world
	book  *book
	rng   *rand.Rand
	begun time.Time
	story []string

	manner  manner
	changes []time.Time // when each request began that was not refused
	refusal error       // the last one
	ends    []ended

	shapes     []shape
	versions   map[kind]int
	preferred  string // the host that the declarations prefer
	repository restic.Repository
	snapshot   []byte              // of the mesh
	earlier    map[string]diskCopy // by host
	seen       []topology.AppStatus

	releases    int         // of the project
	pipelineTLS *tls.Config // the pipeline's certificate

	failing    map[release]time.Time // when each release that fails was applied
	deploys    []time.Time           // when a user has asked for another program than a failing one
	moves      []time.Time           // when a user has asked for a move, a drain, an eviction, a reboot or a removal
	scaledUp   map[string]time.Time  // when a user first asked for a second copy, by app
	evicting   bool                  // the rule that evicts may still exist
	repairHash string

	faults  []*fault
	permits []permit
	stops   []cleanStop
	mirrors []mirrorSeen
	erased  map[int]bool // the writes whose last copy a fault or a user has deleted

	damaged time.Time            // when a mirror was first damaged
	saved   map[string][]int     // the last write of each ledger in a backup, by its id
	redated map[string]time.Time // the time of the data in a backup that a fault has dated otherwise, by its short id
}

// begin applies the apps, and waits until they write and have their mirrors.
func begin(t *testing.T, w world, b *book, rng *rand.Rand, shapes []shape) *history {
	h := &history{
		t: t, world: w, book: b, rng: rng, begun: time.Now(), shapes: shapes, manner: manner{via: viaClient},
		versions: map[kind]int{}, earlier: map[string]diskCopy{}, erased: map[int]bool{},
	}
	h.saved, h.redated = map[string][]int{}, map[string]time.Time{}
	h.failing, h.scaledUp = map[release]time.Time{}, map[string]time.Time{}
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("the history:\n%s\nthe runs:\n%s", strings.Join(h.story, "\n"), h.runsText())
		}
	})
	h.say("apps: %+v", shapes)
	h.saveDisks()
	if slices.ContainsFunc(shapes, func(s shape) bool { return s.backup }) {
		h.repository = restic.Repository{Location: restictest.Quick(t), Password: restictest.Password}
		must(t, h.setSecret(password, restictest.Password, false))
	}
	must(t, h.setSecret(appToken, "the first value", false))
	for _, s := range shapes {
		if must(t, h.apply(s)); s.repaired {
			h.learnRepairHash()
		}
	}
	h.awaitWrites()
	h.awaitMirrors()
	return h
}

func (h *history) clock(at time.Time) string { return fmt.Sprintf("%.1fs", at.Sub(h.begun).Seconds()) }

func (h *history) say(format string, args ...any) {
	line := fmt.Sprintf(format, args...)
	h.world.note(line)
	h.story = append(h.story, fmt.Sprintf("%7s %s", h.clock(time.Now()), line))
}

// steps is the number of operations and faults in a history.
const steps = 16

// draw runs random steps. Each history uses only some kinds of them, so that these meet more often.
func (h *history) draw() { h.drawFrom(someOf(h.rng, operations), someOf(h.rng, faultKinds)) }

func (h *history) drawFrom(ops, faults []step) { h.drawSteps(steps, ops, faults) }

func (h *history) drawSteps(steps int, ops, faults []step) {
	gaps := []time.Duration{
		0, 0, 20 * time.Millisecond, 300 * time.Millisecond, 2 * time.Second,
		7 * time.Second, 7 * time.Second, 15 * time.Second, 40 * time.Second, 90 * time.Second,
	}
	h.saveSnapshot()

	side, risks := sideStream(h.t, "steps"), sideStream(h.t, "risks")
	for i := range steps {
		h.manner, h.refusal = manner{via: pick(side, vias), waits: side.IntN(2) == 0}, nil
		h.manner.declines, h.manner.keepsData = risks.IntN(4) == 0, risks.IntN(3) == 0
		if h.shapes[0].staticPort && (i == 0 || side.IntN(4) == 0) {
			h.takePortAtMirror()
		}

		s := pick(h.rng, h.shapes)
		on := subject{shape: s, copy: pick(h.rng, s.ledgers()).owner(), rng: rand.New(rand.NewPCG(h.rng.Uint64(), 0))}
		on.host = h.hostFor(on)
		switch open, n := h.openFaults(), h.rng.IntN(10); {
		case n < 6:
			pick(on.rng, ops).do(h, on)
		case n < 6+len(open):
			h.end(pick(on.rng, open))
		default:
			open = slices.DeleteFunc(open, func(f *fault) bool { return f.kind == fullDisk || f.kind == linkCut })
			if len(open) > 0 && on.rng.IntN(3) > 0 { // the mesh mostly keeps its quorum
				h.end(open[0])
			}
			pick(on.rng, faults).do(h, on)
		}
		if side.IntN(2) == 0 && h.refusal != nil {
			h.followRefusal(h.refusal)
		}

		h.wait(pick(h.rng, gaps))
		if h.rng.IntN(4) == 0 {
			h.saveDisks()
		}
		if side.IntN(8) == 0 {
			h.followWhy(on.app())
		}
	}
	h.manner = manner{via: h.manner.via}
}

// sideStream returns random numbers for one purpose. They depend on the seed in the test's name, and change no other draw.
func sideStream(t *testing.T, purpose string) *rand.Rand {
	return rand.New(rand.NewChaCha8(sha256.Sum256([]byte(t.Name() + purpose))))
}

// step is a kind of operation or fault.
type step struct {
	weight int
	routes []string // that it writes to
	do     func(*history, subject)
}

// subject is what a step acts on.
type subject struct {
	shape
	copy, host string
	rng        *rand.Rand
}

func (s subject) app() string     { return appOf(s.copy) }
func (s subject) anyHost() string { return pick(s.rng, hosts) }
func (s subject) coin() bool      { return s.rng.IntN(2) == 0 }

// someOf draws a few steps or many, by their weights.
func someOf(rng *rand.Rand, all []step) (some []step) {
	var weighted []step
	for _, s := range all {
		weighted = append(weighted, slices.Repeat([]step{s}, s.weight)...)
	}
	for range pick(rng, []int{3, 3, 6, 24}) {
		some = append(some, pick(rng, weighted))
	}
	return some
}

// hostFor draws a host, mostly one that has data of the copy.
func (h *history) hostFor(on subject) string {
	d := h.dataOf(on.copy)
	switch n := on.rng.IntN(6); {
	case n < 3 && d.Host != "":
		return d.Host
	case n < 4 && !on.hasVolumes():
		return h.homeOf(on.copy)
	case n < 5 && d.Mirror != nil && len(d.Mirror.Holders) > 0:
		return pick(on.rng, d.Mirror.Holders).Host
	}
	return on.anyHost()
}

// homeOf returns the host that has the data of a copy, if there is one. For an app without volumes, it returns the host of the
// last run.
func (h *history) homeOf(copy string) string {
	if h.shapeOf(appOf(copy)).hasVolumes() {
		return h.dataOf(copy).Host
	}
	h.book.mu.Lock()
	defer h.book.mu.Unlock()
	runs := h.book.ledgers()[ledgerID{copy, "data"}]
	return runs[len(runs)-1].host
}

// targetFor draws a host, mostly one on which the copy has run before.
func (h *history) targetFor(on subject) string {
	runs := slices.DeleteFunc(h.book.since(0), func(r *run) bool { return r.copy != on.copy })
	if n := len(runs); n > 0 && on.rng.IntN(3) > 0 {
		home := runs[n-1].host
		if runs = slices.DeleteFunc(runs, func(r *run) bool { return r.host == home }); len(runs) > 0 {
			return pick(on.rng, runs).host
		}
	}
	return on.anyHost()
}

// wait lets time pass, and then looks at the mirrors on the disks.
func (h *history) wait(d time.Duration) {
	h.world.pass(d)
	h.lookAtMirrors()
}

// patience is how long the mesh may take for anything. The failure gate opens after two minutes.
const patience = 5 * time.Minute

// await fails the test unless cond succeeds in time.
func (h *history) await(what string, cond func() error) {
	h.t.Helper()
	for begun := time.Now(); ; h.world.pass(2 * time.Second) {
		err := cond()
		if err == nil {
			return
		}
		if time.Since(begun) > patience {
			h.t.Fatalf("not within %s: %s: %v", patience, what, err)
		}
	}
}

// call is the work of one command.
type call func(context.Context, *client.Client) error

var errNoAgent = api.Errorf(api.CodeRejected, "no agent answers")

// at runs a command on a host, and interrupts it after patience.
func (h *history) at(host string, patience time.Duration, f call) error {
	agent := h.world.agent(host)
	if agent == nil {
		return errNoAgent
	}
	ctx, cancel := context.WithTimeout(h.t.Context(), patience)
	defer cancel()
	return f(ctx, client.New(hidden.With(client.Config{}, agent)))
}

// entry returns a host that reaches a leader, or else any sound one.
func (h *history) entry() (host string) {
	for _, x := range hosts {
		if h.world.agent(x) == nil || slices.ContainsFunc(h.openFaults(), func(f *fault) bool { return f.kind == isolation && f.host == x }) {
			continue
		}
		if host = x; h.at(x, 2*time.Second, func(ctx context.Context, c *client.Client) error { return errOf(c.Sets(ctx)) }) == nil {
			break
		}
	}
	return cmp.Or(host, hosts[0])
}

// command prepares a history through the Go client, and adds the outcome to the story.
func (h *history) command(line string, f call) error {
	return h.do(request{line: line, noCommand: true, send: func(ctx context.Context, c *client.Client) (waitFunc, error) { return nil, f(ctx, c) }}).err
}

func errOf[T any](_ T, err error) error { return err }

// refused reports whether a command has certainly changed nothing.
func refused(err error) bool {
	return err != nil && slices.Contains([]api.Code{api.CodeRejected, api.CodeNotFound, api.CodeInvalid, api.CodeDenied}, api.CodeOf(err))
}

// status reads the status of all apps into seen.
func (h *history) status() error {
	return h.at(h.entry(), 2*time.Second, func(ctx context.Context, c *client.Client) error {
		list, err := c.Apps(ctx)
		if err == nil {
			h.seen = slices.DeleteFunc(list, func(st topology.AppStatus) bool { return st.App == rival })
			h.checkReadiness(h.seen)
		}
		return err
	})
}

// dataOf returns the last known status of a copy's data.
func (h *history) dataOf(copy string) topology.CopyData {
	h.status()
	for _, st := range h.seen {
		for _, d := range st.Data {
			if d.Copy == copy {
				return d
			}
		}
	}
	return topology.CopyData{}
}

func (h *history) shapeOf(app string) shape {
	return h.shapes[slices.IndexFunc(h.shapes, func(s shape) bool { return slices.Contains(s.names(), app) })]
}
