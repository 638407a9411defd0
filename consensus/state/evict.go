package state

import "github.com/ganglion-mesh/ganglion/consensus/topology"

// Evict is the command that moves one copy, or all copies of an app, off a host. The copies leave as in a drain, and stay if
// no other host can take them. Evictions are triggered by the host's reflex rules, and each counts against the rate limit on
// automatic actions.
type Evict struct {
	App  string `json:"app"`
	N    *int   `json:"n,omitempty"`
	Host string `json:"host"`
	Why  string `json:"why"`
	Loan uint64 `json:"loan"`
	// For identifies the reflex rule that triggered the eviction.
	For RuleRef `json:"for,omitzero"`
	// Chain lists the rules whose actions led to the eviction, and Cause is the event of the
	// last action. Both are used only in events.
	Chain string `json:"chain,omitempty"`
	Cause string `json:"cause,omitempty"`
}

func (ed *actionBudgetEditor) evictCopies(c Evict) *topology.Rejected {
	e, ok := ed.state.apps.Get([]byte(c.App))
	if !ok {
		return unknownApp("evict", c.App)
	}
	if c.Why == "" || len(c.Why) > 1024 {
		return reject(topology.RejectInvalid, "evict app %s: a reason must have 1 to 1024 bytes", c.App)
	}
	if len(c.Chain) > MaxReason || len(c.Cause) > MaxID {
		return reject(topology.RejectInvalid, "evict app %s: the chain of rules that led to it has %d bytes, the limit is %d", c.App, len(c.Chain), MaxReason)
	}
	if e.Spec.PerHost || e.IsJob() {
		return reject(topology.RejectInvalid, "evict app %s: a job or per-host copy cannot leave host %s; restart the app instead", c.App, c.Host)
	}
	if e.KeepsData() {
		return reject(topology.RejectInvalid, "evict app %s: its copies stay with their data on host %s; restart it instead", c.App, c.Host)
	}
	if g := ed.state.groups[c.App]; g != nil {
		return reject(topology.RejectInvalid, "evict app %s: its copies stay with %s on host %s; restart it instead", c.App, g, c.Host)
	}

	var leave []Placement
	for p := range entriesOfAppOrHost(ed.state.copiesByHost, c.Host) {
		if p.App == c.App && (c.N == nil || p.N == *c.N) && p.isEvictable() {
			leave = append(leave, *p)
		}
	}
	if len(leave) == 0 {
		return reject(topology.RejectConflict, "evict app %s: host %s has no running copy that is not leaving already", c.App, c.Host)
	}

	if r := ed.spendTokenOnAction("evict app "+c.App, c.For, c.Host, c.Loan); r != nil {
		return r
	}
	for _, p := range leave {
		p.Evicted, p.EvictedChain, p.EvictedBy = c.Why, c.Chain, c.Cause
		ed.tx.storeWithoutNotifyingHost(p)
	}
	return nil
}

// isEvictable reports whether a copy can be asked to leave.
func (p Placement) isEvictable() bool {
	return !p.Surge && !p.Stopped && p.Leaving == "" && p.Evicted == ""
}

// Evictable lists the copies that an Evict command would move off the host.
func (s *State) Evictable(app string, n *int, host string) (out []topology.CopyKey) {
	for p := range entriesOfAppOrHost(s.copiesByHost, host) {
		if p.App == app && (n == nil || p.N == *n) && p.isEvictable() {
			out = append(out, p.Key())
		}
	}
	return out
}
