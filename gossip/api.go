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

// Members returns all hosts this one knows of, sorted by name: itself, the
// living, and those that failed or left within a day. It is empty before Run.
// Callers share the list, and must not change it.
func (p *Pool) Members() []Member {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.members
}

// Tagged returns those of Members that are alive and have a tag. Callers share the list, and
// must not change it.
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

// Changed returns a channel that is closed at the next change of a member, of its tags, or
// of the state bits of anyone's vitals. To miss no change, take the channel, read the
// state, and then wait.
func (p *Pool) Changed() <-chan struct{} {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.changed
}

// LocalAddr is where the others reach this host.
func (p *Pool) LocalAddr() (ip string, port int) {
	self := p.at()
	return self.Addr().String(), int(self.Port())
}

// PublishVitals publishes this host's vitals. Call it every SampleInterval, and at once
// when a bit changes. Others get new gauges once in every RefreshInterval.
func (p *Pool) PublishVitals(v Vitals) { p.table.publish(v, time.Now()) }

// Vitals returns the newest vitals heard of a host and how old they are. The age
// is at least the time since they arrived, and a little less than the true age.
func (p *Pool) Vitals(host string) (v Vitals, age time.Duration, ok bool) {
	return p.table.get(hostHash(host), time.Now())
}

// RTT returns how long the last probe of a host by this one took, there and back,
// and how long ago that was. Each host is probed in turn, one in each
// ProbeInterval.
func (p *Pool) RTT(host string) (rtt, age time.Duration, ok bool) {
	return p.trips.get(host, time.Now())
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
	if s := p.running(); s != nil {
		return s.Memberlist().GetHealthScore()
	}
	return 0
}

// JoinState reports whether this host has joined other hosts and has all members and their
// vitals. If not, err is the error of the last attempt, a *ConflictError while the name is
// refused. Changed signals when to call it again.
func (p *Pool) JoinState() (joined bool, err error) {
	alone := p.alone()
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

// Unmet returns the addresses of the seeds or saved peers while this host has joined
// nobody since its start. Until then Members is incomplete, and before Run it is empty.
// Changed signals when to call it again.
func (p *Pool) Unmet() []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.joining && slices.ContainsFunc(p.members, func(m Member) bool { return m.Name != p.cfg.Name }) {
		return nil // they have joined this one
	}
	return slices.Clone(p.unmet)
}

// Conflict is the *ConflictError over this host's name seen in the last two
// minutes, or nil.
func (p *Pool) Conflict() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if c := p.conflicts.current(time.Now()); c != nil {
		return c
	}
	return nil
}

// Listed returns the hosts that another one listed when this host last refused to join it,
// the holder of this host's name among them. The caller can ask them about the conflict.
// None of them is in Members.
func (p *Pool) Listed() []Member {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.listed
}

// Conflicted delivers each new *ConflictError. It buffers only the newest, so an absent
// reader blocks nothing.
func (p *Pool) Conflicted() <-chan error { return p.conflicts.ch }

// SetTags replaces this host's tags and broadcasts them. An error means that the tags were
// rejected. A slow broadcast is not an error.
func (p *Pool) SetTags(tags map[string]string) error {
	if err := checkTags(tags, p.cfg.MeshID); err != nil {
		return err
	}
	p.tagsTurn <- struct{}{}
	defer func() { <-p.tagsTurn }()
	p.mu.Lock()
	same := maps.Equal(p.tags, tags)
	p.tags = maps.Clone(tags)
	p.mu.Unlock()
	s := p.running()
	if same || s == nil {
		return nil // Run starts with them
	}
	p.publishTags(s)
	return nil
}

// Leave announces that this host leaves for good, as opposed to failing, and forgets the
// peers. The pool does not join again; end Run after it. It takes about a second; if ctx
// ends first it goes on, and the end of Run waits for it, 5 s at most.
func (p *Pool) Leave(ctx context.Context) error {
	p.mu.Lock()
	s, again := p.serf, p.left
	conflict := p.conflicts.current(time.Now())
	speak := s != nil && !again && conflict == nil
	p.left = true
	if speak {
		p.leaving.Add(1)
	}
	p.mu.Unlock()
	err := p.peers.remove()
	if conflict != nil {
		// The others would apply the leave to the other host of this name.
		p.cfg.Logger.Warn("leaving without notifying the mesh: another host uses this name", "err", conflict)
	}
	if !speak {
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
		p.refresh()
	case <-ctx.Done():
		err = errors.Join(err, context.Cause(ctx))
	}
	if err != nil {
		return fmt.Errorf("leave mesh: %w", err)
	}
	return nil
}

// Remove turns a failed host into one that left, everywhere, so that nobody tries
// to reach it again. A living host refutes it.
func (p *Pool) Remove(name string) error {
	s := p.running()
	if s == nil {
		return errors.New("remove host from gossip: this host is not in the mesh")
	}
	if err := s.RemoveFailedNode(name); err != nil {
		return fmt.Errorf("remove host %s from gossip: %w", name, err)
	}
	p.refresh()
	return nil
}

func (p *Pool) alone() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, m := range p.members {
		if m.Status == StatusAlive && m.Name != p.cfg.Name {
			return false
		}
	}
	return true
}

func (p *Pool) setJoined(err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.joinErr = err
	if err == nil {
		p.unmet = nil
		p.conflicts.clearRefusal()
	}
}

// setJoining marks the time in which a newcomer's view is incomplete.
func (p *Pool) setJoining(on bool) {
	p.mu.Lock()
	p.joining = on
	p.mu.Unlock()
	if !on {
		p.wake()
	}
}

// noteListed is called under memberlist's lock.
func (p *Pool) noteListed(hosts []*serf.Member) {
	all := make([]serf.Member, 0, len(hosts))
	for _, h := range hosts {
		all = append(all, *h)
	}
	listed, _ := reconcile(nil, all, time.Now())
	p.mu.Lock()
	defer p.mu.Unlock()
	p.listed = listed
}

// noteConflict is called under memberlist's lock.
func (p *Pool) noteConflict(addr string) {
	alone := p.alone()
	p.mu.Lock()
	news := p.conflicts.note(&ConflictError{Name: p.cfg.Name, Addr: addr, Refused: alone}, time.Now())
	p.mu.Unlock()
	if news {
		p.cfg.Logger.Warn("another host uses this host's name", "addr", addr, "refused", alone)
		p.wake()
	}
}
