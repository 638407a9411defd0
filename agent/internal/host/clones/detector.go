// Package clones detects that two machines have the identity of one host, and makes one of them yield.
//
// A machine that is cloned with its data_dir has the identity of the original: its name, key and Raft server. The machine
// that the mesh already knows keeps running. The second machine cannot join gossip because its name is taken, so it contacts
// the machine that has the name. If a different agent process answers with the same key, the identity is duplicated, and the
// second machine stops its copies and ends its membership. A host that is only cut off, or has changed its address, gets no
// such answer.
//
// Gossip can admit both machines, each through a host that has not heard of the other. Then the leader decides: it
// accepts the machine that reported first, and sends that machine's address to the other.
package clones

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/internal/host/address"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/eventlog"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
	"github.com/ganglion-mesh/ganglion/internal/trust"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
)

const (
	// retryEvery is how often a host whose name is taken looks for the machine that uses the name.
	retryEvery = 2 * time.Second
	// Heartbeat is how often a clone that has given up its identity reports to the original machine. warningTTL is how long the
	// original shows a warning after such a report.
	Heartbeat  = 30 * time.Second
	warningTTL = 3 * Heartbeat
	// maxHostsToAsk limits how many other hosts are asked which machine has this host's name.
	maxHostsToAsk = 8
)

// ErrIdentityGivenUp means that this machine has given up its host identity, because another machine uses the same one. The agent
// then stops its mesh services.
var ErrIdentityGivenUp = errors.New("another machine works with this host's identity")

// IdentityConflict describes a conflict between two machines with the same host identity. The machine that gives up the identity
// stores it.
type IdentityConflict struct {
	HostID string   `json:"host_id"` // ID of the host identity that this machine gave up
	Addr   string   `json:"addr"`    // mesh address of this machine
	Other  string   `json:"other"`   // mesh address of the other machine, which goes on running as this host
	Peers  []string `json:"peers"`   // mesh addresses of other hosts
}

// Config configures a CloneDetector. Every field is required.
type Config struct {
	Self      *mesh.Self
	Pool      *gossip.Pool
	Links     *mesh.HostConnections
	Notes     *mesh.HostWarnings
	Emit      func(eventlog.Draft)
	EndCopies func(context.Context) error  // stops all copies of this host, and waits for them
	Save      func(IdentityConflict) error // stores the record for the next run of the agent
}

// CloneDetector detects another machine with this host's identity. Its methods are safe for concurrent use.
type CloneDetector struct {
	cfg Config

	clone cloneSighting
	// identityOwnerIP holds a string, normally "". If the leader treats another machine as the owner of this host's
	// identity, it is that machine's IP address.
	identityOwnerIP atomic.Value
	outranked       chan struct{} // capacity 1; wakes Run when the leader has chosen the other machine
	givingUp        atomic.Bool
}

// NewCloneDetector returns a CloneDetector. Call Run to start the detection.
func NewCloneDetector(cfg Config) *CloneDetector {
	return &CloneDetector{cfg: cfg, outranked: make(chan struct{}, 1)}
}

// GivesWay reports whether this machine has found that it is a clone of another one, and has begun to withdraw from the
// mesh.
func (d *CloneDetector) GivesWay() bool { return d.givingUp.Load() }

// SetIdentityOwnerIP records the leader's choice when two machines claim to be this host. The argument is the IP address of
// the other machine if the leader chose that one, and "" otherwise.
func (d *CloneDetector) SetIdentityOwnerIP(ip string) {
	if d.identityOwnerIP.Store(ip); ip != "" {
		wakeup.Send(d.outranked)
	}
}

// hostsToAsk returns the addresses of hosts that may know where a clone of this machine runs. It returns nil unless gossip
// or the leader has signalled an identity conflict.
func (d *CloneDetector) hostsToAsk() []string {
	if _, err := d.cfg.Pool.JoinState(); IsNameRefused(err) {
		return memberAddrsToAsk(d.cfg.Self.Name, d.cfg.Pool.LastRefusedMemberList())
	}
	ip, _ := d.identityOwnerIP.Load().(string)
	if ip == "" {
		return nil
	}
	others := slices.DeleteFunc(memberAddrsToAsk(d.cfg.Self.Name, d.cfg.Pool.Members()), func(addr string) bool { return addr == d.cfg.Self.Addr() })
	return slices.Insert(others, 0, address.WithPort(ip, d.cfg.Self.Port))
}

// Run watches for another machine with the same identity until ctx ends, and yields the identity to it.
func (d *CloneDetector) Run(ctx context.Context) error {
	for {
		changed := d.cfg.Pool.Changed()
		var retry <-chan time.Time
		if peers := d.hostsToAsk(); len(peers) > 0 {
			conflict := IdentityConflict{HostID: d.cfg.Self.ID(), Addr: d.cfg.Self.Addr(), Peers: peers}
			conflict.Other = FindIdentityOwner(ctx, d.cfg.Links, d.cfg.Self.Life, d.cfg.Self.Name, conflict, false)
			if conflict.Other != "" && len(d.hostsToAsk()) > 0 { // check again: the conflict may have ended during the seconds that FindIdentityOwner took
				return d.giveUpIdentity(ctx, conflict)
			}
			retry = time.After(retryEvery)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		case <-d.outranked:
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

// memberAddrsToAsk returns the mesh addresses of some of the listed hosts, beginning with the host called name.
func memberAddrsToAsk(name string, members []gossip.Member) (out []string) {
	for _, h := range members {
		addr := h.Tags[mesh.TagMesh]
		switch {
		case addr == "" || h.Status == gossip.StatusLeft:
		case h.Name == name:
			out = slices.Insert(out, 0, addr)
		case len(out) < maxHostsToAsk:
			out = append(out, addr)
		}
	}
	return out
}

// FindIdentityOwner returns the address of the other machine that uses this host's identity, or "" if it finds none. It contacts
// that machine directly or through another host. The request also notifies that machine of the conflict. Pass resolved =
// true to announce that the conflict has ended.
func FindIdentityOwner(ctx context.Context, links *mesh.HostConnections, agentRunID, name string, conflict IdentityConflict, resolved bool) string {
	for _, addr := range conflict.Peers {
		actx, cancel := context.WithTimeout(ctx, 3*time.Second)
		var a peerapi.Duplicate
		err := links.Client(addr).Post(actx, "/v1/duplicate", nil,
			peerapi.Duplicate{Host: name, ID: conflict.HostID, Life: agentRunID, Addr: conflict.Addr, Over: resolved}, &a)
		cancel()
		if err == nil && a.ID == conflict.HostID && a.Life != agentRunID {
			return a.Addr
		}
	}
	return ""
}

// NoteDuplicate shows a warning on this host that a clone of it exists at cloneAddr. The warning expires unless the call is
// repeated. With resolved = true, it is cleared at once.
func (d *CloneDetector) NoteDuplicate(cloneAddr string, resolved bool) {
	if resolved {
		d.clone.record("")
		d.cfg.Notes.Set(troubles.HostIdentity, "identity", "")
		return
	}
	text := fmt.Sprintf("two machines have the identity of host %s: this one at %s and a copy of it at %s, "+
		"which runs nothing; give the copy an identity of its own there: ganglion join --name NEW-NAME",
		d.cfg.Self.Name, d.cfg.Self.Addr(), cloneAddr)
	if d.clone.record(text) {
		d.cfg.Emit(eventlog.New(eventlog.HostSubject(d.cfg.Self.Name), events.HostSuspect{Reason: text}))
	}
	d.cfg.Notes.Set(troubles.HostIdentity, "identity", text)
}

// ExpireCloneWarning clears the warning that this host has a clone, once the clone has stopped sending heartbeats. The agent calls
// it periodically.
func (d *CloneDetector) ExpireCloneWarning() {
	if d.clone.clearIfExpired() {
		d.cfg.Notes.Set(troubles.HostIdentity, "identity", "")
	}
}

// cloneSighting records when a clone of this host last reported.
type cloneSighting struct {
	mu       sync.Mutex
	text     string
	lastSeen time.Time
}

// record stores the warning text with the current time, and reports whether the text has changed.
func (s *cloneSighting) record(text string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	changed := s.text != text
	s.text, s.lastSeen = text, time.Now()
	return changed
}

// clearIfExpired clears the warning text if it has not been refreshed for warningTTL, and reports whether it did so.
func (s *cloneSighting) clearIfExpired() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.text == "" || time.Since(s.lastSeen) < warningTTL {
		return false
	}
	s.text = ""
	return true
}

// giveUpIdentity records the conflict, stops all copies and ends this host's membership.
func (d *CloneDetector) giveUpIdentity(ctx context.Context, conflict IdentityConflict) error {
	d.givingUp.Store(true)
	text := conflict.Explain(d.cfg.Self.Identity)
	d.cfg.Notes.Set(troubles.HostIdentity, "identity", text)
	d.cfg.Emit(eventlog.New(eventlog.HostSubject(d.cfg.Self.Name), events.HostSuspect{Reason: text}))
	if err := d.cfg.EndCopies(ctx); err != nil {
		return nil // the agent is stopping, and will find the conflict again after its restart
	}
	if err := d.cfg.Save(conflict); err != nil {
		return err
	}
	return ErrIdentityGivenUp
}

// Explain says which machines share the identity, and what to do.
func (c IdentityConflict) Explain(id *trust.Identity) string {
	name := id.Peer().Host
	return fmt.Sprintf("two machines have the identity of host %s of mesh %s: the one at %s works with it, and this one at %s is a copy and runs nothing; "+
		"give this one an identity of its own: ganglion join --name NEW-NAME (or, once the other one is off, take the identity back: ganglion join --name %s)",
		name, id.Credentials().MeshName, c.Other, c.Addr, name)
}
