package leader

import (
	"sync"
	"time"
)

const (
	// lossDetectionTime is ample time for gossip to declare a host failed whose agent has ended.
	lossDetectionTime = 30 * time.Second
	// reprobeTime is ample time for all hosts to probe a closed port again, and to report the result.
	reprobeTime = 15 * time.Second
)

// signOfLife says when the leader has heard from a host.
type signOfLife struct {
	last       time.Time
	returnedAt time.Time // see receivedReport
}

// missedHosts tracks the hosts that probes fail to reach. The probes of a host whose agent has ended fail as if a firewall
// blocked them, and gossip needs some seconds to notice that end. It is safe for concurrent use.
type missedHosts struct {
	mu     sync.Mutex
	byHost map[string]missedHost
}

type missedHost struct {
	signOfLife
	since time.Time // when a probe was first known to fail
}

// update records the hosts that probes now fail to reach, and forgets all others.
func (m *missedHosts) update(missed map[string]signOfLife, now time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	before := m.byHost
	m.byHost = make(map[string]missedHost, len(missed))
	for host, sign := range missed {
		m.byHost[host] = missedHost{sign, earlier(before[host].since, now)}
	}
}

// pointsToNetwork reports whether the failed probes of a host show a fault of the network. They do once the host has been
// heard from after the failure, or once gossip has had time to declare it failed. After the return of its agent, the probes
// must first be repeated.
func (m *missedHosts) pointsToNetwork(host string, now time.Time) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	h, known := m.byHost[host]
	return known && now.Sub(h.returnedAt) >= reprobeTime && (h.last.After(h.since) || now.Sub(h.since) >= lossDetectionTime)
}

// trackMissedHosts records which hosts the probes of ports and of paths fail to reach. verdicts may be nil.
func (c *closedPorts) trackMissedHosts(verdicts *reachabilityVerdicts, now time.Time) {
	missed := map[string]signOfLife{}
	for _, result := range c.probeResults(now) {
		for _, try := range result.Missed {
			missed[try.Host] = signOfLife{}
		}
	}
	if verdicts != nil {
		for _, paths := range verdicts.reports {
			for _, p := range paths {
				if p.Broken() {
					missed[p.Host] = signOfLife{}
				}
			}
		}
	}

	for host := range missed {
		missed[host] = c.lastSignOfLife(host)
	}
	c.missed.update(missed, now)
}

// lastSignOfLife takes a host's reports into account, and its answers to the leader's queries for its probe results.
func (c *closedPorts) lastSignOfLife(host string) signOfLife {
	sign := c.reports.lastSignOfLife(host)
	c.mu.Lock()
	defer c.mu.Unlock()
	if answered := c.answers[host].receivedAt; answered.After(sign.last) {
		sign.last = answered
	}
	return sign
}

func (hr *HostReports) lastSignOfLife(host string) signOfLife {
	hr.mu.Lock()
	defer hr.mu.Unlock()
	r := hr.byHost[host]
	return signOfLife{last: r.receivedAt, returnedAt: r.returnedAt}
}
