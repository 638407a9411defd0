package quorum

import (
	"cmp"
	"context"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
)

const (
	surveyTimeout      = 5 * time.Second // how long one host has to answer the survey
	maxParallelSurveys = 64              // maximum number of hosts that are asked at once

	findSurvivorsTimeout = 2 * gossipFailureTime // how long gossip may take to find the surviving hosts after a partition or a restart
	surveyPause          = time.Second           // pause between two surveys while surviving hosts are still missing
)

// LocalStateForRecovery returns what a quorum recovery needs to know about this host: its copies, and the position of its Raft log.
func (r *Recoverer) LocalStateForRecovery() (peerapi.Survey, error) {
	self := r.cfg.Mesh.Self
	s := peerapi.Survey{Survivor: r.cfg.Local()}
	s.Name, s.ID = self.Name, self.ID()
	node := r.cfg.Mesh.Raft.Node()
	if node == nil {
		return s, nil
	}
	st := node.Status()
	s.Server, s.Term, s.Leads = st.ID, st.Term, st.Leader
	var err error
	s.LogTerm, s.LogEnd, err = node.LogEnd()
	return s, err
}

// survivorReport is the state that one surviving host reports for a quorum recovery, with that host's mesh address.
type survivorReport struct {
	peerapi.Survey
	addr string
}

// querySurvivors surveys all hosts that gossip sees alive, except those in lost, and returns the answers sorted by name. It
// omits hosts that do not answer.
func (r *Recoverer) querySurvivors(ctx context.Context, lost []string) ([]survivorReport, error) {
	m := r.cfg.Mesh
	local, err := r.LocalStateForRecovery()
	if err != nil {
		return nil, err
	}

	others := slices.DeleteFunc(slices.Clone(m.Pool.Members()), func(h gossip.Member) bool {
		return h.Status != gossip.StatusAlive || h.Name == m.Self.Name || slices.Contains(lost, h.Name)
	})
	answers := make([]survivorReport, len(others))
	forEachInParallel(len(others), func(i int) {
		ctx, cancel := context.WithTimeout(ctx, m.Pace.ScaleByLoad(surveyTimeout))
		defer cancel()
		a := survivorReport{addr: others[i].Tags[mesh.TagMesh]}
		err := m.Links.ClientForMember(others[i]).Get(ctx, "/v1/local/survey", nil, &a.Survey)
		if mesh.IsWorker(others[i]) { // a worker has no Raft log; use the host ID that the connection has verified
			a.Survey, err = peerapi.Survey{Survivor: a.Survivor}, nil
			a.Worker, a.ID, a.Assignments.Term = true, others[i].Tags[mesh.TagHostID], 0
		}
		if err == nil && a.Name == others[i].Name {
			answers[i] = a
		}
	})

	answers = append(slices.DeleteFunc(answers, func(a survivorReport) bool { return a.Name == "" }), survivorReport{local, m.Self.Addr()})
	slices.SortFunc(answers, func(a, b survivorReport) int { return cmp.Compare(a.Name, b.Name) })
	return answers, ctx.Err()
}

// checkLiveHostsAnswered refuses the recovery if a running host has not answered the survey and is not named as lost. Its error takes
// precedence over other refusals, which would wrongly advise giving up that host or its log.
func (r *Recoverer) checkLiveHostsAnswered(ctx context.Context, lost []string, answers []survivorReport) error {
	members := r.cfg.Mesh.Pool.Members()
	errs := make([]error, len(members))
	forEachInParallel(len(members), func(i int) {
		h := members[i]
		if h.Status == gossip.StatusLeft || slices.Contains(lost, h.Name) || slices.ContainsFunc(answers, func(a survivorReport) bool { return a.Name == h.Name }) {
			return
		}
		if h.Status == gossip.StatusAlive || r.checkHostUnreachable(ctx, state.Host{ID: h.Tags[mesh.TagHostID]}, h.Tags[mesh.TagMesh]) != nil {
			errs[i] = refusalf("host %s runs, but does not answer %s on both its gossip port and its mesh port; check the network and its log, and try again",
				h.Name, r.cfg.Mesh.Self.Name)
		}
	})
	return cmp.Or(errs...)
}

// forEachInParallel calls do with each number below n, with at most maxParallelSurveys calls at once.
func forEachInParallel(n int, do func(int)) {
	var calls sync.WaitGroup
	slots := make(chan struct{}, maxParallelSurveys)
	for i := range n {
		slots <- struct{}{}
		calls.Go(func() {
			do(i)
			<-slots
		})
	}
	calls.Wait()
}

// hostWithNewestLog returns the host whose log is the most complete, by the rule of Raft's elections. Of
// equal ones it returns the first.
func hostWithNewestLog(answers []survivorReport) survivorReport {
	end := func(a survivorReport) uint64 {
		// Always prefer a leader. A follower that answered a moment later could show a higher index, but the leader has
		// those entries too.
		if a.Leads {
			return math.MaxUint64
		}
		return a.LogEnd
	}
	return slices.MaxFunc(answers, func(a, b survivorReport) int {
		return cmp.Or(
			cmp.Compare(state.RecoveryCountInLogIndex(a.LogEnd), state.RecoveryCountInLogIndex(b.LogEnd)),
			cmp.Compare(a.LogTerm, b.LogTerm), cmp.Compare(end(a), end(b)))
	})
}
