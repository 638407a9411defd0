// Package live runs the mesh's live programs on the leader. A live program is a user-written program, such as an
// autoscaler: it reads a snapshot of the mesh and outputs app declarations. This package collects each program's inputs, and
// reruns it when they change. It commits the output subject to the safety limits of the "live" package.
package live

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/live/decide"
	"github.com/ganglion-mesh/ganglion/internal/live/samples"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/packages"
	"github.com/ganglion-mesh/ganglion/internal/packages/artifact"
	"github.com/ganglion-mesh/ganglion/internal/packages/image"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
)

// Config configures a Runner. Every field but Run is required.
type Config struct {
	Mesh      mesh.Membership
	Observe   func(*state.State) state.Observations
	Reports   HostReportSource
	Artifacts *artifact.Store
	Packages  *packages.Manager
	// Rights returns the rights with which a program acts. It fails if they have ended.
	Rights func(*state.State, state.Program) (topology.Rights, error)
	// Admit checks a program's change as an apply with those rights, and returns the command to commit.
	Admit func(context.Context, *state.State, state.Program, state.PutIntents) (state.Command, error)
	// Run replaces the sandbox, for tests in virtual time.
	Run    func(program, view []byte) ([]byte, error)
	Logger *slog.Logger
}

// HostReportSource holds the last report of each host.
type HostReportSource interface {
	Of(host string, now time.Time) mesh.LastReport
}

// maxConcurrentRuns is how many programs run at the same time.
const maxConcurrentRuns = 2

// Runner runs the live programs, such as autoscalers, while this host is the leader. Its methods are safe for
// concurrent use, and return API errors.
type Runner struct {
	cfg   Config
	slots chan struct{} // semaphore that limits how many programs run at once

	replaying sync.Mutex // one replay at a time, because each loads its program into memory

	mu      sync.Mutex
	workers map[string]*programWorker // keyed by the group of apps that each program manages; empty unless this host leads
}

// New returns a Runner. It stays idle until Runner.RunAsLeader is called.
func New(cfg Config) *Runner {
	return &Runner{cfg: cfg, slots: make(chan struct{}, maxConcurrentRuns), workers: map[string]*programWorker{}}
}

// RunAsLeader keeps the live programs running until ctx ends. The caller cancels ctx when this host stops being the
// leader.
func (r *Runner) RunAsLeader(ctx context.Context, node *consensus.Node) {
	var running sync.WaitGroup
	defer running.Wait()
	for ctx.Err() == nil {
		state := node.State()
		r.syncWorkers(ctx, node, state, &running)
		select {
		case <-ctx.Done():
		case <-node.Changed(state.Revision()):
		}
	}
	r.syncWorkers(ctx, node, state.New(), &running)
}

// syncWorkers makes sure that each user program in the state has one worker goroutine. It stops the workers of programs that
// were paused, deleted or applied again.
func (r *Runner) syncWorkers(ctx context.Context, node *consensus.Node, state *state.State, running *sync.WaitGroup) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for set, w := range r.workers {
		if p, ok := state.Program(set); !ok || p.Paused || p.Applied != w.applied {
			w.cancel()
			delete(r.workers, set)
		}
	}
	for _, p := range state.Programs() {
		if r.workers[p.Set] == nil && !p.Paused {
			ctx, cancel := context.WithCancel(ctx)
			w := newWorker(r, node, p, cancel)
			r.workers[p.Set] = w
			running.Go(func() { w.run(ctx) })
		}
	}
}

func (r *Runner) activeWorker(p state.Program) *programWorker {
	r.mu.Lock()
	defer r.mu.Unlock()
	if w := r.workers[p.Set]; w != nil && w.applied == p.Applied && !p.Paused {
		return w
	}
	return nil
}

// Progress is the runtime status of a live program. It exists only in the leader's memory.
type Progress struct {
	Holds      []topology.Hold
	Pending    string
	Runs       int
	Last       *decide.ProgramRun // input and output of the last successful run; nil before the first
	Unenforced []string
}

// Progress returns the runtime status of a live program, or the zero value if the program is paused.
func (r *Runner) Progress(p state.Program) Progress {
	if w := r.activeWorker(p); w != nil {
		return *w.progress.Load()
	}
	if p.Paused {
		return Progress{}
	}
	return statusBeforeFirstRun()
}

// BlockedPrograms returns, for each live program, whether a problem keeps its output from being applied. The key
// is the group of apps that the program manages.
func (r *Runner) BlockedPrograms(state *state.State) map[string]bool {
	held := map[string]bool{}
	for _, p := range state.Programs() {
		held[p.Set] = slices.ContainsFunc(r.Progress(p).Holds, topology.Hold.NeedsAttention)
	}
	return held
}

func statusBeforeFirstRun() Progress {
	return Progress{Holds: []topology.Hold{{Kind: topology.HoldStarting, Why: "it has not run yet"}}}
}

// Approve applies a program's change that is waiting for a user's approval. The caller passes the ID of the pending change
// that the user has reviewed. The approval fails if the program has proposed a different change since.
func (r *Runner) Approve(ctx context.Context, p state.Program, changeID, approver string) error {
	w := r.activeWorker(p)
	if w == nil {
		return api.Errorf(api.CodeRejected, "approve live program %s: it is paused, or has not run yet (ganglion live show %[1]s)", p.Set)
	}
	request := approvalRequest{changeID, approver, make(chan error, 1)}
	select {
	case w.approvals <- request:
		return <-request.done
	case <-w.done:
		return &consensus.NotLeaderError{} // nothing was proposed
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Replay runs a user's program once on the given input and returns its output, without applying it.
func (r *Runner) Replay(ctx context.Context, p state.Program, input intent.ViewData) (intent.Output, error) {
	r.replaying.Lock()
	defer r.replaying.Unlock()
	exe, err := r.load(ctx, p)
	if err == nil {
		defer exe.close()
		var out intent.Output
		if out, err = exe.run(ctx, input); err == nil {
			return out, nil
		}
	}
	return intent.Output{}, api.Errorf(api.CodeRejected, "replay live program %s: %v", p.Set, err)
}

// load prepares the executable of a program for this host.
func (r *Runner) load(ctx context.Context, p state.Program) (*executable, error) {
	digest, ok := p.Binaries[runtime.GOARCH]
	if !ok {
		return nil, fmt.Errorf("it is not built for %s, the architecture of the leader %s; apply it again", runtime.GOARCH, r.cfg.Mesh.Self.Name)
	}
	if err := r.awaitPackage(ctx, digest); err != nil {
		return nil, err
	}

	content := packages.NewVerifyingReader(r.cfg.Artifacts, artifact.Digest(digest))
	file, err := content.Open()
	if err != nil {
		return nil, err
	}
	defer file.Close()

	exe := &executable{slots: r.slots, fake: r.cfg.Run}
	err = exe.load(file)
	if _, rest := io.Copy(io.Discard, file); rest != nil || !content.MatchesDigest() {
		err = fmt.Errorf("its package %s is damaged on host %s; apply it again", artifact.Digest(digest).Short(), r.cfg.Mesh.Self.Name)
	}
	if err != nil {
		exe.close()
		return nil, err
	}
	return exe, nil
}

// fetchTimeout is how long a program waits for its package before that counts as a failure of the program.
const fetchTimeout = 10 * time.Second

// awaitPackage waits until this host has a package.
func (r *Runner) awaitPackage(ctx context.Context, digest string) error {
	ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()
	for {
		changed := r.cfg.Packages.Changed()
		st := r.cfg.Packages.Fetch(artifact.Digest(digest), "")
		if st.Ready {
			return nil
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("host %s cannot get its package: %s", r.cfg.Mesh.Self.Name, st.Why)
		case <-changed:
		}
	}
}

func (r *Runner) readImage(ctx context.Context, digest string) (image.Image, error) {
	if err := r.awaitPackage(ctx, digest); err != nil {
		return image.Image{}, err
	}
	return r.cfg.Artifacts.Images.Read(artifact.Digest(digest))
}

// staleVitals is the age from which the vitals of a host count as missing.
const staleVitals = 2 * time.Minute

// View returns the view of the mesh that a program with these rights gets as input, without the values that hosts measure on
// request.
func (r *Runner) View(state *state.State, obs state.Observations, rights topology.Rights) intent.ViewData {
	now, wall := time.Now(), obs.Now
	if wall.IsZero() {
		wall = now
	}
	return decide.BuildMeshView(decide.MeshViewInputs{State: state, Obs: obs, Now: wall, Rights: rights, Vitals: func(host string) *intent.Vitals {
		last := r.cfg.Reports.Of(host, now)
		report, _ := last.LastKnown() // an old report will do, because the age of its resource gauges is checked below
		v := mesh.FresherVitals(mesh.VitalsOf(r.cfg.Mesh.Pool, host), report.Vitals, last.Age)
		if v.AgeMS < 0 || v.AgeMS > staleVitals.Milliseconds() {
			return nil
		}
		return &intent.Vitals{
			CPU: roundToTwoDecimals(v.CPU), Memory: roundToTwoDecimals(v.Memory),
			Disk: roundToTwoDecimals(v.Disk), Pressure: roundToTwoDecimals(v.Pressure),
		}
	}})
}

// roundToTwoDecimals coarsens a utilization figure, such as 0.4237 of the CPU. User programs are rerun whenever their input
// changes, and noise should not cause that.
func roundToTwoDecimals(fraction float64) float64 { return float64(int(fraction*100+0.5)) / 100 }

// HasData returns a function that reports whether an app may have files on some host. That is so if a host has reported such
// files, or has a copy of the app and has not reported to this leader yet.
func (r *Runner) HasData(state *state.State) func(app string) bool {
	apps := sync.OnceValue(func() map[string]bool {
		has, now := map[string]bool{}, time.Now()
		for h := range state.EachHost() {
			report, reported := r.cfg.Reports.Of(h.Name, now).LastKnown()
			for _, st := range report.Stored {
				has[st.App] = has[st.App] || st.Bytes > 0
			}
			for p := range state.EachPlacementOn(h.Name) {
				has[p.App] = has[p.App] || !reported
			}
		}
		return has
	})
	return func(app string) bool { return apps()[app] }
}

func (r *Runner) newCollector() *samples.Collector {
	return samples.NewCollector(func(ctx context.Context, host string, req peerapi.SampleRequest) (answer peerapi.Samples, err error) {
		members := r.cfg.Mesh.Pool.Members()
		i, ok := slices.BinarySearchFunc(members, host, func(m gossip.Member, name string) int { return strings.Compare(m.Name, name) })
		if !ok {
			return answer, fmt.Errorf("gossip does not know host %s", host)
		}
		err = r.cfg.Mesh.Links.ClientForMember(members[i]).Post(ctx, "/v1/local/samples", nil, req, &answer)
		return answer, err
	})
}

// permittedReads selects which of a program's requested inputs to fetch from the hosts. It keeps only metrics, and only
// those that the given rights allow the program to see.
func permittedReads(reads []intent.Read, rights topology.Rights) []intent.Read {
	return slices.DeleteFunc(slices.Clone(reads), func(r intent.Read) bool {
		return !r.Measured() || rights.Scoped() && (r.Topic == intent.TopicSense || !rights.Covers(r.App))
	})
}

// measureTimeout is how long a dry run waits for metric values. A rate needs two samples, and a new sense may not have
// produced any yet.
const measureTimeout = 3 * time.Second

// CollectMetrics fetches the current values of the requested metrics from the hosts, for a dry run of a user's program.
func (r *Runner) CollectMetrics(ctx context.Context, state *state.State, queries []intent.Read, rights topology.Rights) []api.Measure {
	collector, allowed := r.newCollector(), permittedReads(queries, rights)
	for begun := time.Now(); ; {
		values, why := collector.Collect(ctx, allowed, state, r.cfg.Observe(state))
		list, whole := []api.Measure{}, true
		for _, read := range queries {
			list = append(list, api.Measure{Read: read, Samples: values[read], Why: why[read]})
			_, exists := state.App(read.App)
			rated := slices.ContainsFunc(values[read], func(s intent.Sample) bool { return s.Rate != nil || read.Topic != intent.TopicRate })
			whole = whole && (rated || !exists && read.Topic != intent.TopicSense)
		}
		if whole || time.Since(begun) > measureTimeout || !sleep.For(ctx, pollInterval/2) {
			return list
		}
	}
}
