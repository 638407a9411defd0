package gossip

import (
	"context"
	"time"
)

// This file keeps the names that earlier releases exported.

// Deprecated: Use MaxSharedMessageSize.
const MaxNote = MaxSharedMessageSize

// Deprecated: Use AnnouncePendingActions.
func (p *Pool) AnnouncePending(actionNames []string) { p.AnnouncePendingActions(actionNames) }

// Deprecated: Use ProbeGossipPort.
func (p *Pool) Answers(host string, udp bool, timeout time.Duration) error {
	return p.ProbeGossipPort(host, udp, timeout)
}

// Deprecated: Use NameConflict.
func (p *Pool) Conflict() error { return p.NameConflict() }

// Deprecated: Use WatchNameConflicts.
func (p *Pool) Conflicted() <-chan error { return p.WatchNameConflicts() }

// Deprecated: Use ReceivesNoUDP.
func (p *Pool) Deaf() bool { return p.ReceivesNoUDP() }

// Deprecated: Use LastRefusedMemberList.
func (p *Pool) Listed() []Member { return p.LastRefusedMemberList() }

// Deprecated: Use SetAdvertiseIP.
func (p *Pool) Move(ip string) { p.SetAdvertiseIP(ip) }

// Deprecated: Use OnSharedMessage.
func (p *Pool) OnNote(handler func([]byte)) { p.OnSharedMessage(handler) }

// Deprecated: Use CountHostsWaitingToAct.
func (p *Pool) PendingHosts(actionName string) int { return p.CountHostsWaitingToAct(actionName) }

// Deprecated: Use PositionInActionQueue.
func (p *Pool) Queue(actionName string, maxAge time.Duration) (hostsWaiting, hostsAhead int) {
	return p.PositionInActionQueue(actionName, maxAge)
}

// Deprecated: Use ContactMissingHosts.
func (p *Pool) Seek(ctx context.Context) { p.ContactMissingHosts(ctx) }

// Deprecated: Use SetSharedMessages.
func (p *Pool) Share(messages [][]byte) { p.SetSharedMessages(messages) }

// Deprecated: Use PendingJoinAddrs.
func (p *Pool) Unmet() []string { return p.PendingJoinAddrs() }
