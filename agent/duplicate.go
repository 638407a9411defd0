package agent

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
	"github.com/ganglion-mesh/ganglion/agent/mesh"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/health"
	"github.com/ganglion-mesh/ganglion/internal/notify"
	"github.com/ganglion-mesh/ganglion/internal/pause"
	"github.com/ganglion-mesh/ganglion/trust"
)

// A machine that is cloned with its data_dir has the identity of the original: its name, key
// and Raft server. The machine that the mesh knows continues. The other cannot join because its
// name is taken, and asks the holder of the name. An answer with the same key from another run
// of an agent proves the duplicate. The asking host then gives way: it stops its copies and
// ends its membership. A host that is only cut off, or has changed its address, gets no such
// answer.
//
// Gossip can admit both machines, each through a host that has not heard of the other. Then the
// leader decides: it hears the machine that reported first, and names it to the other.

const (
	// duplicateRetry is how often a host whose name is taken asks who has it.
	duplicateRetry = 2 * time.Second
	// duplicateHeartbeat is how often a host that gave way reports to the original, and
	// duplicateMemory is how long the original shows that.
	duplicateHeartbeat = 30 * time.Second
	duplicateMemory    = 3 * duplicateHeartbeat
	// duplicateAsked is the most hosts that are asked for the holder of this host's name.
	duplicateAsked = 8
)

// errGaveWay ends the services of a member whose identity another machine works with.
var errGaveWay = errors.New("another machine works with this host's identity")

// duplicate is the record that a host stores when it gives way.
type duplicate struct {
	HostID string   `json:"host_id"` // of the identity that it gave up
	Addr   string   `json:"addr"`    // of this machine
	Other  string   `json:"other"`   // of the machine that has the identity
	Peers  []string `json:"peers"`   // mesh addresses of other hosts
}

// identityGuard detects another machine with this host's identity.
type identityGuard struct {
	self         *mesh.Self
	pool         *gossip.Pool
	links        *mesh.Links
	store        *store
	notes        *mesh.Notes
	decommission *decommission
	events       *eventLog

	twin      twin
	holder    atomic.Value  // string: see heldAt
	outranked chan struct{} // cap 1: holder was set
	givesWay  atomic.Bool
}

// heldAt records the IP address of the machine that the leader hears in place of this one. It is
// empty if the leader hears this one.
func (g *identityGuard) heldAt(ip string) {
	if g.holder.Store(ip); ip != "" {
		notify.Send(g.outranked)
	}
}

// witnesses returns the hosts to ask for another machine with this identity, none if there is no
// sign of one.
func (g *identityGuard) witnesses() []string {
	if _, err := g.pool.JoinState(); refusedName(err) {
		return holders(g.self.Name, g.pool.Listed())
	}
	ip, _ := g.holder.Load().(string)
	if ip == "" {
		return nil
	}
	others := slices.DeleteFunc(holders(g.self.Name, g.pool.Members()), func(addr string) bool { return addr == g.self.Addr() })
	return slices.Insert(others, 0, withPort(ip, g.self.Port))
}

// run gives way to another machine that works with the same identity, until
// ctx ends.
func (g *identityGuard) run(ctx context.Context) error {
	for {
		changed := g.pool.Changed()
		var again <-chan time.Time
		if peers := g.witnesses(); len(peers) > 0 {
			d := duplicate{HostID: g.self.ID(), Addr: g.self.Addr(), Peers: peers}
			d.Other = askHolder(ctx, g.links, g.self.Life, g.self.Name, d, false)
			if d.Other != "" && len(g.witnesses()) > 0 { // asking takes seconds, in which this machine may have become the holder
				return g.giveWay(ctx, d)
			}
			again = time.After(duplicateRetry)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		case <-g.outranked:
		case <-again:
		}
		if !pause.For(ctx, 100*time.Millisecond) { // changes come in bursts
			return nil
		}
	}
}

// refusedName reports whether a host does not join because its name is in use.
func refusedName(err error) bool {
	c, ok := errors.AsType[*gossip.ConflictError](err)
	return ok && c.Refused
}

// holders returns the mesh addresses of listed hosts, that of the named one first.
func holders(name string, listed []gossip.Member) (out []string) {
	for _, h := range listed {
		addr := h.Tags[mesh.TagMesh]
		switch {
		case addr == "" || h.Status == gossip.StatusLeft:
		case h.Name == name:
			out = slices.Insert(out, 0, addr)
		case len(out) < duplicateAsked:
			out = append(out, addr)
		}
	}
	return out
}

// askHolder returns the address of another machine that uses the identity in d, empty if none
// is known. It asks that machine directly or through another host. The request also notifies
// that machine of the conflict, or of its end if over is set.
func askHolder(ctx context.Context, l *mesh.Links, life, name string, d duplicate, over bool) string {
	for _, addr := range d.Peers {
		actx, cancel := context.WithTimeout(ctx, 3*time.Second)
		var a api.Duplicate
		err := l.Client(addr).Post(actx, "/v1/duplicate", nil, api.Duplicate{Host: name, ID: d.HostID, Life: life, Addr: d.Addr, Over: over}, &a)
		cancel()
		if err == nil && a.ID == d.HostID && a.Life != life {
			return a.Addr
		}
		if api.CodeOf(err) == api.CodeNotFound && !sameMachine(addr, d.Addr) && l.IDAt(ctx, addr) == d.HostID {
			return addr // its agent predates this route
		}
	}
	return ""
}

// sameMachine reports whether addr is this machine, whose mesh port is that of self.
func sameMachine(addr, self string) bool {
	at, err := netip.ParseAddrPort(addr)
	me, bad := netip.ParseAddrPort(self)
	own, worse := net.InterfaceAddrs()
	if err != nil || bad != nil || worse != nil {
		return true // not known to be another
	}
	return at.Port() == me.Port() && slices.ContainsFunc(own, func(a net.Addr) bool {
		n, ok := a.(*net.IPNet)
		return ok && n.IP.Equal(at.Addr().AsSlice())
	})
}

// noteDuplicate sets the host note that another machine has this identity, or clears it if over
// is set. The note expires.
func (g *identityGuard) noteDuplicate(at string, over bool) {
	if over {
		g.twin.seen("")
		g.notes.Set(health.HostIdentity, "identity", "")
		return
	}
	text := fmt.Sprintf("two machines have the identity of host %s: this one at %s and a copy of it at %s, which runs nothing; give the copy an identity of its own there: ganglion join --name NEW-NAME",
		g.self.Name, g.self.Addr(), at)
	if g.twin.seen(text) {
		g.events.emit(events.New(events.HostSubject(g.self.Name), events.HostSuspect{Reason: text}))
	}
	g.notes.Set(health.HostIdentity, "identity", text)
}

// twin records when a clone of this host last reported.
type twin struct {
	mu   sync.Mutex
	text string
	at   time.Time
}

// seen records a report of the clone, and reports whether its text has changed.
func (t *twin) seen(text string) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	news := t.text != text
	t.text, t.at = text, time.Now()
	return news
}

// gone reports, once, whether the clone has been silent for duplicateMemory.
func (t *twin) gone() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.text == "" || time.Since(t.at) < duplicateMemory {
		return false
	}
	t.text = ""
	return true
}

// giveWay records the conflict, stops all copies and ends this host's membership.
func (g *identityGuard) giveWay(ctx context.Context, d duplicate) error {
	g.givesWay.Store(true)
	text := d.explain(g.self.Identity)
	g.notes.Set(health.HostIdentity, "identity", text)
	g.events.emit(events.New(events.HostSubject(g.self.Name), events.HostSuspect{Reason: text}))
	if err := g.decommission.endCopies(ctx); err != nil {
		return nil // the agent is stopping; the next one finds the same conflict
	}
	if err := g.store.save(fileDuplicate, d); err != nil {
		return err
	}
	return errGaveWay
}

// explain says which machines share the identity, and what to do.
func (d duplicate) explain(id *trust.Identity) string {
	name := id.Peer().Host
	return fmt.Sprintf("two machines have the identity of host %s of mesh %s: the one at %s works with it, and this one at %s is a copy and runs nothing; give this one an identity of its own: ganglion join --name NEW-NAME (or, once the other one is off, take the identity back: ganglion join --name %s)",
		name, id.Credentials().MeshName, d.Other, d.Addr, name)
}
