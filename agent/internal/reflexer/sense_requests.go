package reflexer

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/reflexes"
	"github.com/ganglion-mesh/ganglion/reflexes/senses"
)

const (
	// The ingress of another host is polled every requestsEvery, and has requestsTimeout to answer.
	requestsEvery   = 5 * time.Second
	requestsTimeout = 2 * time.Second
	// hostsPerRound limits how many ingress hosts are polled at once. It applies separately to two groups: the hosts that
	// are known to send traffic here, and a rotating sample of the rest.
	hostsPerRound = 16
)

// httpErrorSense is the sense for the HTTP error rate of this host's copies. A request may enter the mesh at any host, so the
// sense polls the ingress proxies of the other hosts as well as the local one. It needs no leader.
type httpErrorSense struct {
	self        *mesh.Self
	pool        *gossip.Pool
	connections *mesh.HostConnections
	local       func(context.Context) ([]api.Traffic, error)
	copies      Copies
	assignments mesh.Assignments
	rules       *ruleSet
}

var requestVars = []reflexes.VarID{reflexes.RequestsFailed, reflexes.RequestsFailedRatio}

// Name implements senses.Sense.
func (s *httpErrorSense) Name() string { return "requests" }

// Vars implements senses.Sense.
func (s *httpErrorSense) Vars() []reflexes.VarID { return requestVars }

// Run implements senses.Sense.
func (s *httpErrorSense) Run(ctx context.Context, emit senses.Emit) error {
	var tally requestTally
	for round := 0; ; round++ {
		pids := s.pidsOfRoutedCopies()
		var readings map[string][]api.Traffic
		if len(pids) > 0 {
			readings = s.readTraffic(ctx, s.ingressHostsToPoll(tally.ingressHostsWithRequests(), round))
		}
		if facts := tally.add(pids, readings, s.self.Uptime()); len(facts) > 0 {
			emit(facts)
		}
		if !sleep.For(ctx, requestsEvery) {
			return nil
		}
	}
}

// pidsOfRoutedCopies returns the local copies whose HTTP errors should be counted, with their PIDs. A copy qualifies if the
// ingress serves it and some rule needs its error rate. While a user inspects the variables, no rule is required.
func (s *httpErrorSense) pidsOfRoutedCopies() map[workload.CopyID]int {
	routed := map[string]bool{}
	for _, a := range s.assignments.Current().Assignments {
		routed[a.Placement.App] = len(a.Spec.Routes) > 0
	}

	rules, watching := s.rules.rulesUsingVars(requestVars...)
	pids := map[workload.CopyID]int{}
	for _, report := range s.copies.Reports() {
		target := reflexes.CopyTarget(report.ID.String())
		if routed[report.ID.App] && (watching || slices.ContainsFunc(rules, func(r *reflexes.Rule) bool { return r.AppliesTo(target) })) {
			pids[report.ID] = report.Pid
		}
	}
	return pids
}

// ingressHostsToPoll returns the other hosts whose ingress is polled in this round. In a small mesh that is all of them.
func (s *httpErrorSense) ingressHostsToPoll(senders map[string]bool, round int) (hosts []gossip.Member) {
	var others []gossip.Member
	for _, m := range s.pool.Members() {
		switch {
		case m.Status != gossip.StatusAlive || m.Name == s.self.Name:
		case senders[m.Name] && len(hosts) < hostsPerRound:
			hosts = append(hosts, m)
		default:
			others = append(others, m)
		}
	}
	for i := range min(len(others), hostsPerRound) {
		hosts = append(hosts, others[(round*hostsPerRound+i)%len(others)])
	}
	return hosts
}

// readTraffic returns the counts of this host's ingress and of the given hosts, by host. It leaves out those
// that do not answer.
func (s *httpErrorSense) readTraffic(ctx context.Context, hosts []gossip.Member) map[string][]api.Traffic {
	ctx, cancel := context.WithTimeout(ctx, requestsTimeout)
	defer cancel()
	answers := make([]api.HostUsage, len(hosts))
	var asking sync.WaitGroup
	for i, m := range hosts {
		asking.Go(func() {
			if s.connections.ClientForMember(m).Get(ctx, "/v1/local/usage", nil, &answers[i]) != nil {
				answers[i] = api.HostUsage{}
			}
		})
	}
	localTraffic, _ := s.local(ctx) // ignore the error: the health of the local ingress is monitored elsewhere
	asking.Wait()

	readings := map[string][]api.Traffic{s.self.Name: localTraffic}
	for i, m := range hosts {
		if answers[i].Host == m.Name { // another host may have taken over the address
			readings[m.Name] = answers[i].Traffic
		}
	}
	return readings
}
