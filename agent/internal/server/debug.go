package server

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/planner"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/lib/panics"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/troubles/debuginfo"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

const (
	maxDebugFile = 16 << 20 // bytes
	// debugTimeout is how long a host may take to produce its debug files, not counting the CPU profile.
	debugTimeout = 5 * time.Second
	// maxDebugMembers limits the gossip member list in a bug report. With more hosts than this, only those that are not
	// alive are listed.
	maxDebugMembers = 50
)

// debugAPI serves the parts of a bug report, and needs no leader. Each host filters its own data, so that omitted data
// never leaves the host.
type debugAPI struct {
	cfg        *Config
	dispatcher *dispatcher
}

// getHosts lists the hosts that gossip knows.
func (d *debugAPI) getHosts(*http.Request, []byte) (any, error) {
	rank := func(m gossip.Member) int {
		switch {
		case m.Name == d.cfg.Mesh.Self.Name:
			return 0
		case m.Status != gossip.StatusAlive:
			return 3
		case m.Tags[mesh.TagRaftID] != "":
			return 1
		}
		return 2
	}
	members := slices.Clone(d.cfg.Mesh.Pool.Members())
	slices.SortStableFunc(members, func(a, b gossip.Member) int { return cmp.Compare(rank(a), rank(b)) })
	out := []api.DebugHost{}
	for _, m := range members {
		if m.Status != gossip.StatusLeft {
			out = append(out, api.DebugHost{Name: m.Name, Status: string(m.Status), Version: m.Tags[mesh.TagVersion]})
		}
	}
	return out, nil
}

// getHost answers with the debug files of the host in the path, and forwards the request if that is another host.
func (d *debugAPI) getHost(w http.ResponseWriter, r *http.Request) {
	if r.PathValue("host") == d.cfg.Mesh.Self.Name {
		d.dispatcher.onThisHost(d.getFiles)(w, r)
	} else if err := d.forward(w, r); err != nil {
		wire.WriteError(w, err)
	}
}

// forward passes the request on to the host that it names.
func (d *debugAPI) forward(w http.ResponseWriter, r *http.Request) error {
	name := r.PathValue("host")
	m, known := mesh.ByName(d.cfg.Mesh.Pool.Members())[name]
	switch {
	case forwardingHops(r) > 0:
		return api.Errorf(api.CodeRejected, "ask host %s: host %s has its address now", clip.Text(name), d.cfg.Mesh.Self.Name)
	case !known:
		return api.Errorf(api.CodeNotFound, "find host %q: gossip does not know it (ganglion hosts)", clip.Text(name))
	}

	req, err := newForwardedRequest(r, nil, m.Tags[mesh.TagMesh], 1)
	if err != nil {
		return err
	}
	resp, err := d.cfg.Mesh.Links.TransportFor(m).RoundTrip(req)
	if err != nil {
		return fmt.Errorf("ask host %s: %w", name, err)
	}
	copyResponse(w, resp)
	return nil
}

// debugFile produces the content of one debug file, or nil if this host has no such file.
type debugFile func() ([]byte, error)

// getFiles answers with the debug files of this host.
func (d *debugAPI) getFiles(r *http.Request, _ []byte) (any, error) {
	q := r.URL.Query()
	cpu, err := time.ParseDuration(cmp.Or(q.Get("cpu"), "0"))
	if err != nil || cpu < 0 || cpu > api.MaxDebugCPU {
		return nil, api.Errorf(api.CodeInvalid, "cpu %q: want a duration of at most %v", clip.Text(q.Get("cpu")), api.MaxDebugCPU)
	}
	last, err := strconv.ParseUint(cmp.Or(q.Get("events"), strconv.Itoa(api.MaxDebugEvents)), 10, 64)
	if err != nil || last > api.MaxDebugEvents {
		return nil, api.Errorf(api.CodeInvalid, "events %q: want a number of at most %d", clip.Text(q.Get("events")), api.MaxDebugEvents)
	}

	out := api.DebugFiles{Files: map[string][]byte{}, Missing: map[string]string{}}
	collectDebugFiles(r.Context(), out, debugTimeout, d.fileProducers(last))
	if cpu > 0 { // profile the CPU last, so that collecting the other debug files does not distort it
		collectDebugFiles(r.Context(), out, cpu+debugTimeout, map[string]debugFile{"cpu.pprof": func() ([]byte, error) { return debuginfo.CPU(r.Context(), cpu) }})
	}
	return out, nil
}

// fileProducers returns, by name, the functions that produce all debug files but the CPU profile.
func (d *debugAPI) fileProducers(lastEvents uint64) map[string]debugFile {
	c := d.cfg
	// Measure the heap before any producer runs, or it would include their buffers.
	host := debuginfo.CollectHostInfo(api.Version{}, nil)
	files := map[string]debugFile{
		"host.json": func() ([]byte, error) {
			host.Version, host.Notes = c.Host.Version(), c.Notes.List()
			return debuginfo.RedactedJSON(host)
		},
		"members.json":     func() ([]byte, error) { return debuginfo.RedactedJSON(d.members()) },
		"assignments.json": func() ([]byte, error) { return debuginfo.RedactedJSON(c.Assignments.Current()) },
		"copies.json":      func() ([]byte, error) { return debuginfo.RedactedJSON(c.Copies.Reports()) },
		"events.ndjson":    func() ([]byte, error) { return d.events(lastEvents) },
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

// members returns this host's view of gossip. In a large mesh it lists only the members that are not alive.
func (d *debugAPI) members() []gossip.Member {
	all := d.cfg.Mesh.Pool.Members()
	if len(all) <= maxDebugMembers {
		return all
	}
	return slices.DeleteFunc(slices.Clone(all), func(m gossip.Member) bool { return m.Status == gossip.StatusAlive })
}

// events returns the last n events of this host, one a line.
func (d *debugAPI) events(n uint64) (out []byte, err error) {
	last := d.cfg.Recorder.Last()
	failed := d.cfg.Recorder.Read(last-min(last, n)+1, func(e events.Event) bool {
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
