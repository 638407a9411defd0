package leader

import (
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
)

const (
	inspectTimeout  = 2 * time.Second // for all hosts together; a host that has not answered counts as fit
	inspectParallel = 64

	// The leader repeats a question at this interval, or after inspectEveryPerHost for each host if that is longer. An answer
	// counts for answerLifetime intervals.
	inspectEvery        = 15 * time.Second
	inspectEveryPerHost = 100 * time.Millisecond
	answerLifetime      = 3

	// lackLifetime is how long a host's answer that it lacks something spares it the question before a copy's first start. It
	// is short, because a user may just have installed the program.
	lackLifetime = 3 * inspectTimeout
)

// Inspector asks hosts whether they can run the programs of apps. It asks only while the answer matters: for a user's
// request, before the first start of a copy, for the copies of a host that is out of service, and for the holders of mirrors.
// It is safe for concurrent use.
type Inspector struct {
	pool        *gossip.Pool
	connections *mesh.HostConnections
	changed     func() // called when answers have arrived

	// These fields belong to the leader's loop.
	calls     sync.WaitGroup
	busy      atomic.Bool // a periodic round is under way
	vetting   atomic.Bool // the hosts of new copies are being asked
	lastRound time.Time
	leaving   map[string]bool // the hosts out of service whose apps the last round has covered
	answered  map[string]bool // the same for the last round that has ended

	mu      sync.Mutex
	answers map[question]answer
	lacks   map[state.Needs]map[string]state.Lack // made from answers, and never changed
}

type question struct {
	needs state.Needs
	host  string
}

type answer struct {
	lack state.Lack
	at   time.Time
}

// Inspect asks the hosts now. Later observations have their answers about needs. It returns, for each directory, the sorted
// hosts on which it has files.
func (i *Inspector) Inspect(ctx context.Context, in state.Inquiry) (hostsWithFiles map[string][]string) {
	return i.ask(ctx, i.requestsFor(in))
}

// requestsFor merges inquiries into one request for each host that is alive.
func (i *Inspector) requestsFor(list ...state.Inquiry) map[string]peerapi.InspectRequest {
	requests, seen := map[string]peerapi.InspectRequest{}, map[question]bool{}
	for _, in := range list {
		in.Needs = slices.DeleteFunc(slices.Clone(in.Needs), func(n state.Needs) bool { return n == state.Needs{} })
		if len(in.Needs)+len(in.Dirs) == 0 {
			continue
		}
		if in.Hosts == nil {
			for _, m := range i.pool.Members() {
				if !mesh.IsWorker(m) {
					in.Hosts = append(in.Hosts, m.Name)
				}
			}
		}

		for _, host := range in.Hosts {
			req := requests[host]
			for _, needs := range in.Needs {
				if !seen[question{needs, host}] {
					seen[question{needs, host}], req.Needs = true, append(req.Needs, needs)
				}
			}
			req.Dirs = append(req.Dirs, in.Dirs...)
			requests[host] = req
		}
	}
	return requests
}

// HostsWithoutWireGuard returns those of the hosts that answer that their kernel lacks WireGuard, sorted.
func (i *Inspector) HostsWithoutWireGuard(ctx context.Context, hosts []string) (lacking []string) {
	requests := map[string]peerapi.InspectRequest{}
	for _, host := range hosts {
		requests[host] = peerapi.InspectRequest{WireGuard: true}
	}
	i.sendToLiveHosts(ctx, requests, func(host string, got peerapi.Inspection) {
		if got.LacksWireGuard {
			lacking = append(lacking, host)
		}
	})
	slices.Sort(lacking)
	return lacking
}

func (i *Inspector) ask(ctx context.Context, requests map[string]peerapi.InspectRequest) (hostsWithFiles map[string][]string) {
	if len(requests) == 0 {
		return nil
	}
	hostsWithFiles = map[string][]string{}
	i.sendToLiveHosts(ctx, requests, func(host string, got peerapi.Inspection) { i.record(host, requests[host], got, hostsWithFiles) })
	for _, hosts := range hostsWithFiles {
		slices.Sort(hosts)
	}
	i.publish(time.Time{})
	return hostsWithFiles
}

// sendToLiveHosts sends each live host its request, and calls answered with i.mu held for each answer that arrives in time.
func (i *Inspector) sendToLiveHosts(
	ctx context.Context, requests map[string]peerapi.InspectRequest, answered func(host string, got peerapi.Inspection),
) {
	ctx, cancel := context.WithTimeout(ctx, inspectTimeout)
	defer cancel()

	var calls errgroup.Group
	calls.SetLimit(inspectParallel)
	for _, m := range i.pool.Members() {
		req, asked := requests[m.Name]
		if !asked || m.Status != gossip.StatusAlive {
			continue
		}
		calls.Go(func() error {
			var got peerapi.Inspection
			if i.connections.ClientForMember(m).Post(ctx, "/v1/local/inspect", nil, req, &got) == nil {
				i.mu.Lock()
				defer i.mu.Unlock()
				answered(m.Name, got)
			}
			return nil
		})
	}
	_ = calls.Wait() // no call returns an error
}

// record stores the answer of a host. The caller holds i.mu.
func (i *Inspector) record(host string, req peerapi.InspectRequest, got peerapi.Inspection, hostsWithFiles map[string][]string) {
	for n, lack := range got.Lacks[:min(len(got.Lacks), len(req.Needs))] {
		i.answers[question{req.Needs[n], host}] = answer{lack, time.Now()}
	}
	for n, has := range got.HasFiles[:min(len(got.HasFiles), len(req.Dirs))] {
		if dir := req.Dirs[n]; has && !slices.Contains(hostsWithFiles[dir], host) {
			hostsWithFiles[dir] = append(hostsWithFiles[dir], host)
		}
	}
}

// publish drops the answers from before a time, and makes the others visible. It leaves out the needs that every host meets.
func (i *Inspector) publish(notBefore time.Time) {
	i.mu.Lock()
	maps.DeleteFunc(i.answers, func(_ question, a answer) bool { return a.at.Before(notBefore) })
	lacks := map[state.Needs]map[string]state.Lack{}
	for q, a := range i.answers {
		if a.lack != "" {
			lacks[q.needs] = map[string]state.Lack{}
		}
	}
	for q, a := range i.answers {
		if lacks[q.needs] != nil {
			lacks[q.needs][q.host] = a.lack
		}
	}
	same := maps.EqualFunc(lacks, i.lacks, maps.Equal)
	i.lacks = lacks
	i.mu.Unlock()

	if !same {
		i.changed()
	}
}

func (i *Inspector) observe(obs *state.Observations) {
	i.mu.Lock()
	defer i.mu.Unlock()
	obs.Lacks = i.lacks
}

// beginTerm makes the leader ask the hosts again, because the answers may have gone to another leader.
func (i *Inspector) beginTerm() { i.lastRound, i.leaving, i.answered = time.Time{}, nil, nil }

// askIfDue starts a round of questions in the background, if one is due or another host has gone out of service. The caller must
// wait for i.calls after it cancels ctx.
//
// It reports whether the planner must wait for the first answers about the apps of a host that is being emptied. That takes
// at most two rounds. A failed host causes no such wait, because failover must not depend on the answers.
func (i *Inspector) askIfDue(ctx context.Context, state *state.State, obs state.Observations, now time.Time) (mustWait bool) {
	if !obs.Settled {
		return false
	}

	var emptied []string
	leaving := map[string]bool{}
	for h := range state.EachHost() {
		switch o := obs.Hosts[h.Name]; {
		case h.Drain == topology.DrainDraining, state.Maintenance().Vacates(h.Name), o.Cordon == topology.CordonRule:
			emptied, leaving[h.Name] = append(emptied, h.Name), true
		case !o.Alive, o.Cordon != "":
			leaving[h.Name] = true
		}
	}

	if !i.busy.Load() {
		i.answered = i.leaving
		i.startRoundIfDue(ctx, state, leaving, max(inspectEvery, time.Duration(len(obs.Hosts))*inspectEveryPerHost), now)
	}
	return slices.ContainsFunc(emptied, func(host string) bool { return !i.answered[host] })
}

// startRoundIfDue asks about the apps of the leaving hosts, and about the apps with mirrors.
func (i *Inspector) startRoundIfDue(ctx context.Context, st *state.State, leaving map[string]bool, every time.Duration, now time.Time) {
	hosts := slices.Collect(maps.Keys(leaving))
	hasNewHost := slices.ContainsFunc(hosts, func(host string) bool { return !i.leaving[host] })
	if i.leaving = leaving; !hasNewHost && now.Sub(i.lastRound) < every {
		return
	}

	i.lastRound = now
	i.publish(now.Add(-answerLifetime * every))
	requests := i.requestsFor(append(inquiriesOfData(st), state.Inquiry{Needs: st.NeedsOfCopiesOn(hosts...)})...)
	if len(requests) == 0 {
		i.answered = leaving
		return
	}

	i.busy.Store(true)
	i.calls.Go(func() {
		i.ask(ctx, requests)
		i.busy.Store(false)
		if hasNewHost { // the planner may be waiting
			i.changed()
		}
	})
}

// inquiriesOfData asks each holder of a mirror about the mirror's app. It asks all hosts about an app whose data was on a
// removed host, because its remedies name one of them.
func inquiriesOfData(st *state.State) (list []state.Inquiry) {
	for app := range st.AppEntries() {
		var holders []string
		for _, home := range app.Homes {
			for _, holder := range home.Holders {
				holders = append(holders, holder.Host)
			}
		}
		if len(holders) > 0 {
			list = append(list, state.Inquiry{Needs: st.NeedsOfApp(app.Spec.Name), Hosts: holders})
		}
		if slices.ContainsFunc(app.Homes, st.DataHostIsGone) {
			list = append(list, state.Inquiry{Needs: st.NeedsOfApp(app.Spec.Name)})
		}
	}
	return list
}
