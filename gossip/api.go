package gossip

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/hashicorp/serf/serf"
)

// Members returns all known hosts, sorted by name: this host, the live hosts, and those that failed or left within the
// last day. It is empty before Run. Callers share the list, and must not change it.
func (p *Pool) Members() []Member {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.members
}

// Tagged returns the live members that have a non-empty value for tag. Callers share the list, and must not change it.
func (p *Pool) Tagged(tag string) []Member {
	p.mu.Lock()
	defer p.mu.Unlock()
	list, known := p.tagged[tag]
	if !known {
		for _, m := range p.members {
			if m.Status == StatusAlive && m.Tags[tag] != "" {
				list = append(list, m)
			}
		}
		p.tagged[tag] = list
	}
	return list
}

// Size returns the number of members that have not left.
func (p *Pool) Size() int { return int(p.table.hosts.Load()) }

// Changed returns a channel that is closed at the next change to the member list, to a member's tags, or to a host's health
// flags (Vitals.Bits). To miss no change, get the channel first, then read the state, then wait.
func (p *Pool) Changed() <-chan struct{} {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.changed
}

// LocalAddr returns the address at which other hosts reach this one.
func (p *Pool) LocalAddr() (ip string, port int) {
	self := p.advertisedAddr()
	return self.Addr().String(), int(self.Port())
}

// PublishVitals publishes this host's vitals. Call it every SampleInterval, and at once when one of Vitals.Bits
// changes. Other hosts get new gauges once per RefreshInterval.
func (p *Pool) PublishVitals(v Vitals) { p.table.publish(v, time.Now()) }

// Vitals returns the newest known vitals of a host, and their age. The age omits the time in transit, so it is slightly
// too low.
func (p *Pool) Vitals(host string) (v Vitals, age time.Duration, ok bool) {
	return p.table.get(hostHash(host), time.Now())
}

// RTT returns the round-trip time of this host's last probe of a host, and how long ago that probe was. Hosts are
// probed in turn, one per ProbeInterval.
func (p *Pool) RTT(host string) (rtt, age time.Duration, ok bool) {
	return p.roundTrips.get(host, time.Now())
}

// Freshness returns how current the vitals of a host are.
func (p *Pool) Freshness(host string) Freshness {
	_, age, ok := p.Vitals(host)
	if m, _ := Find(p.Members(), host); !ok || m.Status != StatusAlive {
		return Unknown
	}
	return freshness(age, RefreshInterval(p.Size()))
}

// HealthScore returns SWIM's local health score; 0 is healthy. Above 0, this host's view
// of others is less reliable.
func (p *Pool) HealthScore() int {
	if s := p.runningSerf(); s != nil {
		return s.Memberlist().GetHealthScore()
	}
	return 0
}

// JoinState reports whether this host has joined other hosts and has received all members and their vitals. If not, err
// is the error of the last attempt; it is a *ConflictError while the host's name is refused. Changed signals when to
// call JoinState again.
func (p *Pool) JoinState() (joined bool, err error) {
	alone := p.isAlone()
	p.mu.Lock()
	defer p.mu.Unlock()
	if !alone {
		return !p.joining, nil
	}
	if c := p.conflicts.current(time.Now()); c != nil && c.Refused {
		return false, c
	}
	return false, p.joinErr
}

// PendingJoinAddrs returns the addresses that this host is still trying to join: its seeds, or the hosts saved in an earlier run. While
// any remain, the member list is incomplete. The result is nil once this host has reached another host. To wait for that,
// use [Pool.Changed].
func (p *Pool) PendingJoinAddrs() []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.joining && slices.ContainsFunc(p.members, func(m Member) bool { return m.Name != p.cfg.Name }) {
		return nil // other hosts have joined this one
	}
	return slices.Clone(p.pendingJoinAddrs)
}

// NameConflict returns the *ConflictError about this host's name, if one was seen in the last two minutes, or nil.
func (p *Pool) NameConflict() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if c := p.conflicts.current(time.Now()); c != nil {
		return c
	}
	return nil
}

// LastRefusedMemberList returns the last member list that this host received and refused to merge, for example because another host in it
// has this host's name. The caller can ask the hosts in the list about such a conflict. They have not been added to
// [Pool.Members].
func (p *Pool) LastRefusedMemberList() []Member {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.refusedMembers
}

// WatchNameConflicts delivers each new *ConflictError. It buffers only the newest, so an absent
// reader blocks nothing.
func (p *Pool) WatchNameConflicts() <-chan error { return p.conflicts.ch }

// SetTags replaces this host's tags and broadcasts them. An error means that the tags were
// rejected. A slow broadcast is not an error.
func (p *Pool) SetTags(tags map[string]string) error {
	if err := checkTags(tags, p.cfg.MeshID); err != nil {
		return err
	}

	p.tagsSemaphore <- struct{}{}
	defer func() { <-p.tagsSemaphore }()
	p.mu.Lock()
	same := maps.Equal(p.tags, tags)
	p.tags = maps.Clone(tags)
	p.mu.Unlock()

	s := p.runningSerf()
	if same || s == nil {
		return nil // nothing changed, or Run will start serf with the new tags
	}
	p.publishTags(s)
	return nil
}

// Leave announces that this host leaves the mesh permanently, as opposed to failing, and deletes the saved addresses of
// other hosts. The pool does not join again, so end Run afterwards. Leave takes about a second. If ctx ends first, the
// announcement continues, and Run waits up to 5 s for it before it returns.
func (p *Pool) Leave(ctx context.Context) error {
	p.mu.Lock()
	s, alreadyLeft := p.serf, p.left
	conflict := p.conflicts.current(time.Now())
	announce := s != nil && !alreadyLeft && conflict == nil
	p.left = true
	if announce {
		p.leaving.Add(1)
	}
	p.mu.Unlock()

	err := p.peers.remove()
	if conflict != nil {
		// The leave is not announced, because the mesh would apply it to the other host with this name.
		p.cfg.Logger.Warn("leaving without notifying the mesh: another host uses this name", "err", conflict)
	}
	if !announce {
		return err
	}

	result := make(chan error, 1)
	go func() {
		defer p.leaving.Done()
		result <- s.Leave()
	}()
	select {
	case e := <-result:
		err = errors.Join(err, e)
		p.refreshMembers()
	case <-ctx.Done():
		err = errors.Join(err, context.Cause(ctx))
	}
	if err != nil {
		return fmt.Errorf("leave mesh: %w", err)
	}
	return nil
}

// Remove marks a failed host as left on all hosts, so that none tries to reach it again. A host that is alive refutes
// this.
func (p *Pool) Remove(name string) error {
	s := p.runningSerf()
	if s == nil {
		return errors.New("remove host from gossip: this host is not in the mesh")
	}
	if err := s.RemoveFailedNode(name); err != nil {
		return fmt.Errorf("remove host %s from gossip: %w", name, err)
	}
	p.refreshMembers()
	return nil
}

func (p *Pool) isAlone() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, m := range p.members {
		if m.Status == StatusAlive && m.Name != p.cfg.Name {
			return false
		}
	}
	return true
}

func (p *Pool) recordJoinResult(err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.joinErr = err
	if err == nil {
		p.pendingJoinAddrs = nil
		p.conflicts.clearRefusal()
	}
}

// setJoining records whether a first join is in progress, during which the member list is incomplete.
func (p *Pool) setJoining(on bool) {
	p.mu.Lock()
	p.joining = on
	p.mu.Unlock()
	if !on {
		p.notifyChanged()
	}
}

// recordRefusedMembers saves another host's member list after this host has refused to merge it. It is called under
// memberlist's lock.
func (p *Pool) recordRefusedMembers(hosts []*serf.Member) {
	all := make([]serf.Member, 0, len(hosts))
	for _, h := range hosts {
		all = append(all, *h)
	}
	listed, _ := reconcileMembers(nil, all, time.Now())
	p.mu.Lock()
	defer p.mu.Unlock()
	p.refusedMembers = listed
}

// recordNameConflict records that the host at addr uses this host's name. It is called under memberlist's lock.
func (p *Pool) recordNameConflict(addr string) {
	alone := p.isAlone()
	p.mu.Lock()
	isNew := p.conflicts.record(&ConflictError{Name: p.cfg.Name, Addr: addr, Refused: alone}, time.Now())
	p.mu.Unlock()
	if isNew {
		p.cfg.Logger.Warn("another host uses this host's name", "addr", addr, "refused", alone)
		p.notifyChanged()
	}
}
