package server

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/internal/control"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/wire"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/output"
)

// How many runs of each copy on each host a request returns: by default, and at most.
const (
	defaultRuns = 20
	maxRuns     = 1000
)

// runsQuery holds the parameters of a request for runs.
type runsQuery struct {
	app  string
	copy *int
	last int
}

// getLocalRuns lists the runs whose output this host has, also those of copies that have moved away.
func (a *outputAPI) getLocalRuns(w http.ResponseWriter, r *http.Request) {
	q, err := parseRunsQuery(inputOf(r, nil))
	if err != nil {
		wire.WriteError(w, err)
		return
	}
	list := []api.Run{}
	for _, id := range a.storedCopies(q.app) {
		if q.copy != nil && id.N != *q.copy {
			continue
		}
		runs := a.outputs.Runs(id)
		for _, run := range runs[max(0, len(runs)-q.last):] {
			list = append(list, api.Run{
				Copy: id.String(), Host: a.self.Name, Version: run.Version, Starts: run.Starts,
				Began: run.Began.UTC(), Ended: run.Ended.UTC(), Exit: run.Exit,
				From: formatLogCursor(run.From), Until: formatLogCursor(run.Until),
				Bytes: run.Until.Stdout + run.Until.Stderr - run.From.Stdout - run.From.Stderr,
			})
		}
	}
	wire.WriteJSON(w, http.StatusOK, newestFirst(list))
}

// storedCopies lists the copies of an app whose output this host has.
func (a *outputAPI) storedCopies(app string) []workload.CopyID {
	if a.outputs == nil {
		return nil // this host's driver stores no output
	}
	return a.outputs.Copies(app)
}

func formatLogCursor(c output.Cursor) string { return fmt.Sprintf(logCursorFormat, c.Stdout, c.Stderr) }

func newestFirst(list []api.Run) []api.Run {
	slices.SortFunc(list, func(a, b api.Run) int {
		return cmp.Or(b.Began.Compare(a.Began), cmp.Compare(a.Copy, b.Copy), cmp.Compare(a.Host, b.Host))
	})
	return list
}

// getRuns lists the recent runs of an app's copies, collected from all hosts. For a job, the result recorded in Raft fills
// in for a host that has lost its record. It works without a leader.
func (a *outputAPI) getRuns(w http.ResponseWriter, r *http.Request) {
	q, err := parseRunsQuery(inputOf(r, nil))
	if err != nil {
		wire.WriteError(w, err)
		return
	}

	var st topology.AppStatus
	var asking sync.WaitGroup
	asking.Go(func() {
		ctx, cancel := context.WithTimeout(r.Context(), control.AskHostsTimeout)
		defer cancel()
		// on an error, only the runs that the hosts report are listed
		_ = a.connections.Client(a.self.Addr()).Get(ctx, "/v1/status", url.Values{"app": {q.app}, "stale": {api.StaleAllowed}}, &st)
	})
	list, missing := a.runsOf(r.Context(), q)
	asking.Wait()

	if q.copy == nil || *q.copy == 0 {
		list = withRecordedJobRun(list, st)
	}
	for _, host := range missing {
		w.Header().Add(wire.HeaderMissing, host)
	}
	wire.WriteJSON(w, http.StatusOK, list[:min(len(list), q.last)])
}

// runSkew is the clock skew that is tolerated when a host's record of a job run is matched with the leader's by start time.
const runSkew = 30 * time.Second

// withRecordedJobRun adds the last run of a job, as the mesh has recorded it, to the hosts' list of runs (newest first).
// Hosts do not flush their lists to disk, so a power cut can lose a run or its end.
func withRecordedJobRun(list []api.Run, st topology.AppStatus) []api.Run {
	last := st.Last
	if last == nil || last.Host == "" {
		return list
	}

	exit := "stopped"
	switch last.Outcome {
	case topology.RunDone:
		exit = "0"
	case topology.RunFailed:
		exit = "unknown"
	case topology.RunReplaced, topology.RunStopped:
	}

	same := func(r api.Run) bool {
		return r.Host == last.Host && r.Version == last.Version && r.Began.After(last.Began.Add(-runSkew))
	}
	i := slices.IndexFunc(list, same)
	if i < 0 {
		nothing := formatLogCursor(output.Cursor{})
		return newestFirst(append(list, api.Run{
			Copy: workload.CopyID{App: st.App}.String(), Host: last.Host, Version: last.Version,
			Began: last.Began.UTC(), Ended: last.Ended.UTC(), Exit: exit, From: nothing, Until: nothing,
		}))
	}
	// The host has no exit status for this run, so take it from the mesh's record. Do not if the job is running now, because
	// the host's entry could then be that new run.
	if r := &list[i]; r.Exit == "" && st.Began.IsZero() {
		r.Exit, r.Ended = exit, last.Ended.UTC()
	}
	return list
}

// runsOf asks all hosts for the last runs of each copy, and names the hosts that give no list.
func (a *outputAPI) runsOf(ctx context.Context, q runsQuery) (all []api.Run, missing []string) {
	query := url.Values{"last": {strconv.Itoa(q.last)}}
	if q.copy != nil {
		query.Set("copy", strconv.Itoa(*q.copy))
	}
	lists, missing := control.AskHosts[[]api.Run](ctx, a.pool, a.connections, "/v1/local/runs/"+url.PathEscape(q.app), query)
	all = []api.Run{}
	for host, list := range lists {
		all = append(all, slices.DeleteFunc(list, func(run api.Run) bool { return run.Host != host || !strings.HasPrefix(run.Copy, q.app+"/") })...)
	}
	return newestFirst(all), missing
}

// logPlacesOf returns the places of an app's current copies, behind the other places that still have its output: hosts that a
// copy has left, and copies that no longer exist. If n is not nil, it adds only those of copy n.
func (a *outputAPI) logPlacesOf(ctx context.Context, app string, n *int, copies []topology.CopyStatus) (places []logPlace) {
	runs, _ := a.runsOf(ctx, runsQuery{app: app, copy: n, last: 1})
	current, ends := map[string]bool{}, map[string]string{}
	for _, c := range copies {
		current[copyHostKey(c)] = true
	}
	for _, run := range slices.Backward(runs) {
		c := topology.CopyStatus{ID: run.Copy, Host: run.Host}
		if ends[copyHostKey(c)] = run.Until; !current[copyHostKey(c)] {
			places = append(places, logPlace{c, app, run.Until})
		}
	}
	for _, c := range copies {
		places = append(places, logPlace{c, app, ends[copyHostKey(c)]})
	}
	return places
}
