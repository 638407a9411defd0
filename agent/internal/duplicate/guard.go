// Package duplicate detects that two machines have the identity of one host, and makes one of them yield.
//
// A machine that is cloned with its data_dir has the identity of the original: its name, key and Raft server. The machine
// that the mesh already knows keeps running. The second machine cannot join gossip because its name is taken, so it contacts
// the machine that has the name. If a different agent process answers with the same key, the identity is duplicated, and the
// second machine stops its copies and ends its membership. A host that is only cut off, or has changed its address, gets no
// such answer.
//
// Gossip can admit both machines, each through a host that has not heard of the other. Then the leader decides: it
// accepts the machine that reported first, and sends that machine's address to the other.
package duplicate

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/internal/hostaddr"
	"github.com/ganglion-mesh/ganglion/agent/mesh"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/health"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
	"github.com/ganglion-mesh/ganglion/trust"
)

const (
	// retryEvery is how often a host whose name is taken looks for the machine that uses the name.
	retryEvery = 2 * time.Second
	// Heartbeat is how often a clone that has given up its identity reports to the original machine. noteTTL is how long the
	// original shows a warning after such a report.
	Heartbeat = 30 * time.Second
	noteTTL   = 3 * Heartbeat
	// maxWitnesses limits how many other hosts are asked which machine has this host's name.
	maxWitnesses = 8
)

// ErrGaveWay means that this machine has given up its host identity, because another machine uses the same one. The agent
// then stops its mesh services.
var ErrGaveWay = errors.New("another machine works with this host's identity")

// Record describes a conflict between two machines with the same host identity. The machine that gives up the identity
// stores it.
type Record struct {
	HostID string   `json:"host_id"` // ID of the host identity that this machine gave up
	Addr   string   `json:"addr"`    // mesh address of this machine
	Other  string   `json:"other"`   // mesh address of the other machine, which goes on running as this host
	Peers  []string `json:"peers"`   // mesh addresses of other hosts
}

// Config configures a Guard. Every field is required.
type Config struct {
	Self      *mesh.Self
	Pool      *gossip.Pool
	Links     *mesh.Links
	Notes     *mesh.Notes
	Emit      func(events.Draft)
	EndCopies func(context.Context) error // stops all copies of this host, and waits for them
	Save      func(Record) error          // stores the record for the next run of the agent
}

// Guard detects another machine with this host's identity. Its methods are safe for concurrent use.
type Guard struct {
	cfg Config

	twin cloneSighting
	// acceptedMachine holds a string, normally "". If the leader treats another machine as the owner of this host's
	// identity, it is that machine's IP address.
	acceptedMachine atomic.Value
	outranked       chan struct{} // capacity 1; wakes Run when the leader has chosen the other machine
	givesWay        atomic.Bool
}

// NewGuard returns a Guard. Call Run to start the detection.
func NewGuard(cfg Config) *Guard { return &Guard{cfg: cfg, outranked: make(chan struct{}, 1)} }

// GivesWay reports whether this machine has found that it is a clone of another one, and has begun to withdraw from the
// mesh.
func (g *Guard) GivesWay() bool { return g.givesWay.Load() }

// SetAcceptedMachine records the leader's choice when two machines claim to be this host. The argument is the IP address of
// the other machine if the leader chose that one, and "" otherwise.
func (g *Guard) SetAcceptedMachine(ip string) {
	if g.acceptedMachine.Store(ip); ip != "" {
		wakeup.Send(g.outranked)
	}
}

// hostsToAsk returns the addresses of hosts that may know where a clone of this machine runs. It returns nil unless gossip
// or the leader has signalled an identity conflict.
func (g *Guard) hostsToAsk() []string {
	if _, err := g.cfg.Pool.JoinState(); IsNameRefused(err) {
		return witnessAddrs(g.cfg.Self.Name, g.cfg.Pool.Listed())
	}
	ip, _ := g.acceptedMachine.Load().(string)
	if ip == "" {
		return nil
	}
	others := slices.DeleteFunc(witnessAddrs(g.cfg.Self.Name, g.cfg.Pool.Members()), func(addr string) bool { return addr == g.cfg.Self.Addr() })
	return slices.Insert(others, 0, hostaddr.WithPort(ip, g.cfg.Self.Port))
}

// Run watches for another machine with the same identity until ctx ends, and yields the identity to it.
func (g *Guard) Run(ctx context.Context) error {
	for {
		changed := g.cfg.Pool.Changed()
		var retry <-chan time.Time
		if peers := g.hostsToAsk(); len(peers) > 0 {
			d := Record{HostID: g.cfg.Self.ID(), Addr: g.cfg.Self.Addr(), Peers: peers}
			d.Other = FindOwner(ctx, g.cfg.Links, g.cfg.Self.Life, g.cfg.Self.Name, d, false)
			if d.Other != "" && len(g.hostsToAsk()) > 0 { // check again: the conflict may have ended during the seconds that FindOwner took
				return g.yieldIdentity(ctx, d)
			}
			retry = time.After(retryEvery)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		case <-g.outranked:
		case <-retry:
		}
		if !sleep.For(ctx, 100*time.Millisecond) { // changes come in bursts
			return nil
		}
	}
}

// IsNameRefused reports whether err means that gossip refuses this host because its name is in use.
func IsNameRefused(err error) bool {
	c, ok := errors.AsType[*gossip.ConflictError](err)
	return ok && c.Refused
}

// witnessAddrs returns the mesh addresses of some of the listed hosts, beginning with the host called name.
func witnessAddrs(name string, listed []gossip.Member) (out []string) {
	for _, h := range listed {
		addr := h.Tags[mesh.TagMesh]
		switch {
		case addr == "" || h.Status == gossip.StatusLeft:
		case h.Name == name:
			out = slices.Insert(out, 0, addr)
		case len(out) < maxWitnesses:
			out = append(out, addr)
		}
	}
	return out
}

// FindOwner returns the address of the other machine that uses this host's identity, or "" if it finds none. It contacts
// that machine directly or through another host. The request also notifies that machine of the conflict. Pass resolved =
// true to announce that the conflict has ended.
func FindOwner(ctx context.Context, l *mesh.Links, life, name string, d Record, over bool) string {
	for _, addr := range d.Peers {
		actx, cancel := context.WithTimeout(ctx, 3*time.Second)
		var a api.Duplicate
		err := l.Client(addr).Post(actx, "/v1/duplicate", nil, api.Duplicate{Host: name, ID: d.HostID, Life: life, Addr: d.Addr, Over: over}, &a)
		cancel()
		if err == nil && a.ID == d.HostID && a.Life != life {
			return a.Addr
		}
		if api.CodeOf(err) == api.CodeNotFound && !isThisMachine(addr, d.Addr) && l.IDAt(ctx, addr) == d.HostID {
			return addr // the agent at addr is too old to serve /v1/duplicate
		}
	}
	return ""
}

// isThisMachine reports whether addr is the mesh port of this machine, whose advertised address is self. If in doubt,
// it reports true.
func isThisMachine(addr, self string) bool {
	at, err := netip.ParseAddrPort(addr)
	me, selfErr := netip.ParseAddrPort(self)
	own, listErr := net.InterfaceAddrs()
	if err != nil || selfErr != nil || listErr != nil {
		return true // nothing proves that addr belongs to another machine
	}
	return at.Port() == me.Port() && slices.ContainsFunc(own, func(a net.Addr) bool {
		n, ok := a.(*net.IPNet)
		return ok && n.IP.Equal(at.Addr().AsSlice())
	})
}

// NoteDuplicate shows a warning on this host that a clone of it exists at cloneAddr. The warning expires unless the call is
// repeated. With resolved = true, it is cleared at once.
func (g *Guard) NoteDuplicate(at string, over bool) {
	if over {
		g.twin.record("")
		g.cfg.Notes.Set(health.HostIdentity, "identity", "")
		return
	}
	text := fmt.Sprintf("two machines have the identity of host %s: this one at %s and a copy of it at %s, which runs nothing; give the copy an identity of its own there: ganglion join --name NEW-NAME",
		g.cfg.Self.Name, g.cfg.Self.Addr(), at)
	if g.twin.record(text) {
		g.cfg.Emit(events.New(events.HostSubject(g.cfg.Self.Name), events.HostSuspect{Reason: text}))
	}
	g.cfg.Notes.Set(health.HostIdentity, "identity", text)
}

// ExpireNote clears the warning that this host has a clone, once the clone has stopped sending heartbeats. The agent calls
// it periodically.
func (g *Guard) ExpireNote() {
	if g.twin.clearIfExpired() {
		g.cfg.Notes.Set(health.HostIdentity, "identity", "")
	}
}

// cloneSighting records when a clone of this host last reported.
type cloneSighting struct {
	mu   sync.Mutex
	text string
	at   time.Time
}

// record stores the warning text with the current time, and reports whether the text has changed.
func (t *cloneSighting) record(text string) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	changed := t.text != text
	t.text, t.at = text, time.Now()
	return changed
}

// clearIfExpired clears the warning text if it has not been refreshed for noteTTL, and reports whether it did so.
func (t *cloneSighting) clearIfExpired() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.text == "" || time.Since(t.at) < noteTTL {
		return false
	}
	t.text = ""
	return true
}

// yieldIdentity records the conflict, stops all copies and ends this host's membership.
func (g *Guard) yieldIdentity(ctx context.Context, d Record) error {
	g.givesWay.Store(true)
	text := d.Explain(g.cfg.Self.Identity)
	g.cfg.Notes.Set(health.HostIdentity, "identity", text)
	g.cfg.Emit(events.New(events.HostSubject(g.cfg.Self.Name), events.HostSuspect{Reason: text}))
	if err := g.cfg.EndCopies(ctx); err != nil {
		return nil // the agent is stopping, and will find the conflict again after its restart
	}
	if err := g.cfg.Save(d); err != nil {
		return err
	}
	return ErrGaveWay
}

// Explain says which machines share the identity, and what to do.
func (d Record) Explain(id *trust.Identity) string {
	name := id.Peer().Host
	return fmt.Sprintf("two machines have the identity of host %s of mesh %s: the one at %s works with it, and this one at %s is a copy and runs nothing; give this one an identity of its own: ganglion join --name NEW-NAME (or, once the other one is off, take the identity back: ganglion join --name %s)",
		name, id.Credentials().MeshName, d.Other, d.Addr, name)
}
