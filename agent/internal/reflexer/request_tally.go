package reflexer

import (
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

// requestTally turns the cumulative request counters of the ingresses into each copy's requests in the last minute. The zero
// value is ready to use.
type requestTally struct {
	copies map[workload.CopyID]*copyRequests
}

// copyRequests counts the recent requests to one process of a copy.
type copyRequests struct {
	pid         int
	all, failed lastMinuteCounter
	byHost      map[string]ingressReading
}

// ingressReading is the last count of one ingress for a copy.
type ingressReading struct {
	api.CopyTraffic
	readAt reflexes.Uptime
}

// ingressHostsWithRequests returns the hosts whose ingress has sent requests to a copy.
func (t *requestTally) ingressHostsWithRequests() map[string]bool {
	hosts := map[string]bool{}
	for _, c := range t.copies {
		for host, reading := range c.byHost {
			hosts[host] = hosts[host] || reading.Requests > 0
		}
	}
	return hosts
}

// add takes the latest request counters of each ingress host. For every monitored copy, it returns the number and the share
// of failed requests in the last minute. The counts are reset when a copy's PID changes, so that they show whether a restart
// has helped.
func (t *requestTally) add(pids map[workload.CopyID]int, readings map[string][]api.Traffic, now reflexes.Uptime) (facts []reflexes.Reading) {
	report := func(id workload.CopyID, failed, ratio reflexes.Value) {
		target := reflexes.CopyTarget(id.String())
		facts = append(facts,
			reflexes.Reading{Var: reflexes.RequestsFailed, Target: target, Value: failed, At: now},
			reflexes.Reading{Var: reflexes.RequestsFailedRatio, Target: target, Value: ratio, At: now})
	}
	for id := range t.copies {
		if _, stays := pids[id]; !stays {
			report(id, reflexes.Value{}, reflexes.Value{})
		}
	}

	next := map[workload.CopyID]*copyRequests{}
	for id, pid := range pids {
		c := t.copies[id]
		if c == nil || c.pid != pid {
			c = &copyRequests{pid: pid, byHost: map[string]ingressReading{}}
		}
		next[id] = c
		if c.addReadings(id, readings, now) {
			failed := c.failed.sum(now)
			report(id, reflexes.Int(failed), reflexes.Float(float64(failed)/float64(max(c.all.sum(now), 1))))
		}
	}
	t.copies = next
	return facts
}

// addReadings counts the requests since the last reading of each ingress. It reports whether any ingress routes to the
// copy's app.
func (c *copyRequests) addReadings(id workload.CopyID, readings map[string][]api.Traffic, now reflexes.Uptime) (appHasRoute bool) {
	for host, traffic := range readings {
		counts, routed := peerapi.TrafficOfCopy(traffic, id.App, id.N)
		if !routed {
			continue
		}
		appHasRoute = true

		// The first reading only sets the baseline. So does a reading after a long gap, or after the counters were reset.
		before, had := c.byHost[host]
		c.byHost[host] = ingressReading{counts, now}
		if had && now-before.readAt < time.Minute && counts.Requests >= before.Requests && counts.Failed >= before.Failed {
			c.all.add(now, int64(counts.Requests-before.Requests))
			c.failed.add(now, int64(counts.Failed-before.Failed))
		}
	}
	return appHasRoute
}
