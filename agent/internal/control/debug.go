package control

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/planner"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/lib/panics"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/troubles/debuginfo"
)

const (
	maxDebugFile = 16 << 20 // bytes
	// debugTimeout is how long a host may take to produce its debug files, not counting the CPU profile.
	debugTimeout = 5 * time.Second
	// maxDebugMembers limits the gossip member list in a bug report. With more hosts than this, only those that are not
	// alive are listed.
	maxDebugMembers = 50
)

// listDebugHosts lists the hosts that gossip knows.
func (ctl *Control) listDebugHosts(context.Context, *transaction, None) ([]api.DebugHost, error) {
	rank := func(m gossip.Member) int {
		switch {
		case m.Name == ctl.self.Name:
			return 0
		case m.Status != gossip.StatusAlive:
			return 3
		case m.Tags[mesh.TagRaftID] != "":
			return 1
		}
		return 2
	}
	members := slices.Clone(ctl.pool.Members())
	slices.SortStableFunc(members, func(a, b gossip.Member) int { return cmp.Compare(rank(a), rank(b)) })
	out := []api.DebugHost{}
	for _, m := range members {
		if m.Status != gossip.StatusLeft {
			out = append(out, api.DebugHost{Name: m.Name, Status: string(m.Status), Version: m.Tags[mesh.TagVersion]})
		}
	}
	return out, nil
}

// debugFile produces the content of one debug file, or nil if this host has no such file.
type debugFile func() ([]byte, error)

// DebugQuery says what the debug files of a host contain.
type DebugQuery struct {
	CPU    time.Duration // the length of the CPU profile; 0 means none
	Events uint64        // how many of the last events
}

// getDebugFiles answers with the debug files of this host.
func (ctl *Control) getDebugFiles(ctx context.Context, _ *transaction, q DebugQuery) (api.DebugFiles, error) {
	out := api.DebugFiles{Files: map[string][]byte{}, Missing: map[string]string{}}
	collectDebugFiles(ctx, out, debugTimeout, ctl.debugFileProducers(q.Events))
	if q.CPU > 0 { // profile the CPU last, so that collecting the other debug files does not distort it
		profile := func() ([]byte, error) { return debuginfo.CPU(ctx, q.CPU) }
		collectDebugFiles(ctx, out, q.CPU+debugTimeout, map[string]debugFile{"cpu.pprof": profile})
	}
	return out, nil
}

// debugFileProducers returns, by name, the functions that produce all debug files but the CPU profile.
func (ctl *Control) debugFileProducers(lastEvents uint64) map[string]debugFile {
	c := &ctl.cfg
	// Measure the heap before any producer runs, or it would include their buffers.
	host := debuginfo.CollectHostInfo(api.Version{}, nil)
	files := map[string]debugFile{
		"host.json": func() ([]byte, error) {
			host.Version, host.Notes = c.Host.Version(), c.Notes.List()
			return debuginfo.RedactedJSON(host)
		},
		"members.json":     func() ([]byte, error) { return debuginfo.RedactedJSON(ctl.debugMembers()) },
		"assignments.json": func() ([]byte, error) { return debuginfo.RedactedJSON(c.Assignments.Current()) },
		"copies.json":      func() ([]byte, error) { return debuginfo.RedactedJSON(c.Copies.Reports()) },
		"events.ndjson":    func() ([]byte, error) { return ctl.debugEvents(lastEvents) },
		"agent.log":        func() ([]byte, error) { return c.Log.Text(), nil },
		"crash.txt":        func() ([]byte, error) { return debuginfo.LastCrash(c.DataDir) },
		"goroutines.txt":   debuginfo.Goroutines,
		"heap.pprof":       debuginfo.Heap,
	}

	node := c.Mesh.Raft.Node()
	if node == nil {
		return files
	}
	state := node.State()
	files["raft.json"] = func() ([]byte, error) { return debuginfo.RedactedJSON(node.Status()) }
	files["state.json"] = func() ([]byte, error) { return debuginfo.RedactedJSON(stateForBugReport(state)) }
	if c.Leader.Leading() {
		files["status.json"] = func() ([]byte, error) {
			return debuginfo.RedactedJSON(planner.Status(state, c.Leader.Observations(state)))
		}
	}
	return files
}

// stateForBugReport selects the parts of the state that go into a bug report. It omits keys, tokens and secrets.
func stateForBugReport(s *state.State) map[string]any {
	return map[string]any{
		"era": s.Era(), "revision": s.Revision(), "level": s.FeatureLevel(),
		"hosts": s.Hosts(), "apps": s.Apps(), "placements": s.Placements(), "leases": s.Leases(), "orphans": s.Orphans(), "transfers": s.Transfers(),
		"reflexes": s.Reflexes(), "senses": s.Senses(), "stages": s.RuleRollouts(), "programs": s.Programs(), "backup_targets": s.BackupTargets(),
		"ingress": state.IngressOf(s), "notifies": state.NotifiesOf(s), "host_blocks": state.HostBlocksOf(s),
	}
}

// debugMembers returns this host's view of gossip. In a large mesh it lists only the members that are not alive.
func (ctl *Control) debugMembers() []gossip.Member {
	all := ctl.pool.Members()
	if len(all) <= maxDebugMembers {
		return all
	}
	return slices.DeleteFunc(slices.Clone(all), func(m gossip.Member) bool { return m.Status == gossip.StatusAlive })
}

// debugEvents returns the last n events of this host, one a line.
func (ctl *Control) debugEvents(n uint64) (out []byte, err error) {
	last := ctl.cfg.Recorder.Last()
	failed := ctl.cfg.Recorder.Read(last-min(last, n)+1, func(e events.Event) bool {
		var line []byte
		line, err = debuginfo.RedactedEventJSON(e)
		out = append(append(out, line...), '\n')
		return err == nil && e.Seq < last
	})
	return out, cmp.Or(failed, err)
}

// collectDebugFiles produces files concurrently and adds them to out. If a producer hangs or panics, only its own file is
// missing; a hung goroutine is left behind.
func collectDebugFiles(ctx context.Context, out api.DebugFiles, timeout time.Duration, files map[string]debugFile) {
	type result struct {
		name string
		data []byte
		err  error
	}

	results := make(chan result, len(files))
	for name, produce := range files {
		out.Missing[name] = fmt.Sprintf("not ready within %v", timeout)
		go func() {
			made := result{name: name}
			if err := panics.Catch(func() { made.data, made.err = produce() }); err != nil {
				made.err = err
			}
			results <- made
		}()
	}

	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for range files {
		select {
		case <-ctx.Done():
			return
		case made := <-results:
			delete(out.Missing, made.name)
			switch {
			case made.err != nil:
				out.Missing[made.name] = made.err.Error()
			case len(made.data) > maxDebugFile:
				out.Missing[made.name] = fmt.Sprintf("it has %d bytes, the limit is %d", len(made.data), maxDebugFile)
			case len(made.data) > 0:
				out.Files[made.name] = made.data
			}
		}
	}
}
