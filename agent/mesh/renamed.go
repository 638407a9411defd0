package mesh

import (
	"context"
	"crypto/tls"
	"log/slog"
	"net/http"
	"net/url"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/reach"
	"github.com/ganglion-mesh/ganglion/consensus"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/trust"
)

// This file keeps the names that earlier releases exported.

// Deprecated: Use AssignmentWatcher.
type AssignmentWaits = AssignmentWatcher

// Deprecated: Use AssignmentsRequest.
type AssignmentsRead = AssignmentsRequest

// Deprecated: Use PermitWithinBudget.
func Charge(
	req api.PermitRequest, requestTokens func(api.LoanRequest) (api.LoanResponse, error), commitAction func(a api.ActRequest, key string) error,
) (api.Permit, error) {
	return PermitWithinBudget(req, requestTokens, commitAction)
}

// Deprecated: Use VerifyVoterRequest.
func CheckOrder(id *trust.Identity, server string, req api.VoterRequest) error {
	return VerifyVoterRequest(id, server, req)
}

// Deprecated: Use LeaderContact.
type Contact = LeaderContact

// Deprecated: Use LongPollFailed.
func (c *LeaderContact) Doubted() <-chan struct{} { return c.LongPollFailed() }

// Deprecated: Use IsRecent.
func (c *LeaderContact) Holds() bool { return c.IsRecent() }

// Deprecated: Use DiscountReportInterval.
func (c *LeaderContact) Overdue(sinceLastAnswer time.Duration) time.Duration {
	return c.DiscountReportInterval(sinceLastAnswer)
}

// Deprecated: Use LongPollTimeout.
func (c *LeaderContact) ReadWait() time.Duration { return c.LongPollTimeout() }

// Deprecated: Use RecordReportDelivered.
func (c *LeaderContact) Reported(interval time.Duration) { c.RecordReportDelivered(interval) }

// Deprecated: Use RecordUnhealthyHost.
func (g *FailureGate) Blame(hostID string) { g.RecordUnhealthyHost(hostID) }

// Deprecated: Use HostsHealthyFor.
func (g *FailureGate) CalmFor(now time.Time) time.Duration { return g.HostsHealthyFor(now) }

// Deprecated: Use ForgetRemovedHosts.
func (g *FailureGate) Pardon(hostCount int, removed func(hostID string) bool) {
	g.ForgetRemovedHosts(hostCount, removed)
}

// Deprecated: Use HasRecentLeaderContact.
func FreshVoter(st consensus.Status) bool { return HasRecentLeaderContact(st) }

// Deprecated: Use JoinWarnings.
func JoinNotes(texts []string) string { return JoinWarnings(texts) }

// Deprecated: Use LastKnownLeader.
func (h *LeaderHint) Heard() (addr string, sinceLastAnswer time.Duration) { return h.LastKnownLeader() }

// Deprecated: Use MarkNotLeader.
func (h *LeaderHint) Wrong(addr string) { h.MarkNotLeader(addr) }

// Deprecated: Use HostConnections.
type Links = HostConnections

// Deprecated: Use BulkTransportFor.
func (c *HostConnections) BulkTo(m gossip.Member) http.RoundTripper { return c.BulkTransportFor(m) }

// Deprecated: Use TransportFor.
func (c *HostConnections) HTTPTo(m gossip.Member) http.RoundTripper { return c.TransportFor(m) }

// Deprecated: Use HostIDAt.
func (c *HostConnections) IDAt(ctx context.Context, addr string) string { return c.HostIDAt(ctx, addr) }

// Deprecated: Use ClientForMember.
func (c *HostConnections) To(m gossip.Member) *api.Client { return c.ClientForMember(m) }

// Deprecated: Use AssignmentsVersion.
type Mark = AssignmentsVersion

// Deprecated: Use NewAssignmentWatcher.
func NewAssignmentWaits(raft *LocalRaftServer, pace AdaptiveTiming) *AssignmentWatcher {
	return NewAssignmentWatcher(raft, pace)
}

// Deprecated: Use NewHostConnections.
func NewLinks(id *trust.Identity, network Dialer) *HostConnections {
	return NewHostConnections(id, network)
}

// Deprecated: Use NewHostWarnings.
func NewNotes(log *slog.Logger, changed chan<- struct{}) *HostWarnings {
	return NewHostWarnings(log, changed)
}

// Deprecated: Use NewLocalRaftServer.
func NewRaftSlot(cfg RaftConfig) *LocalRaftServer { return NewLocalRaftServer(cfg) }

// Deprecated: Use WarningTexts.
func NoteTexts(notes []api.Note) (texts []string) { return WarningTexts(notes) }

// Deprecated: Use HostWarnings.
type Notes = HostWarnings

// Deprecated: Use WarningsFromTexts.
func NotesOf(kind api.TroubleKind, texts ...string) (notes []api.Note) {
	return WarningsFromTexts(kind, texts...)
}

// Deprecated: Use AdaptiveTiming.
type Pace = AdaptiveTiming

// Deprecated: Use ExtraReportTimeout.
func (t AdaptiveTiming) Patience() time.Duration { return t.ExtraReportTimeout() }

// Deprecated: Use ScaleByHostCount.
func (t AdaptiveTiming) PerHost(d time.Duration) time.Duration { return t.ScaleByHostCount(d) }

// Deprecated: Use RetryDelay.
func (t AdaptiveTiming) Retry(failures int) time.Duration { return t.RetryDelay(failures) }

// Deprecated: Use ScaleByLoad.
func (t AdaptiveTiming) Stretch(d time.Duration) time.Duration { return t.ScaleByLoad(d) }

// Deprecated: Use ParseAssignmentsVersion.
func ParseMark(q url.Values) (AssignmentsVersion, error) { return ParseAssignmentsVersion(q) }

// Deprecated: Use VerifiedRemovalSteps.
func Proofs(r topology.Revocation) (verified, unverified []string) { return VerifiedRemovalSteps(r) }

// Deprecated: Use NewStreamLayer.
func (p *RaftPort) Next() consensus.StreamLayer { return p.NewStreamLayer() }

// Deprecated: Use LocalRaftServer.
type RaftSlot = LocalRaftServer

// Deprecated: Use StopAndWipe.
func (s *LocalRaftServer) End(ctx context.Context, leaderTerm uint64) error {
	return s.StopAndWipe(ctx, leaderTerm)
}

// Deprecated: Use Bootstrap.
func (s *LocalRaftServer) Found() (*consensus.Node, error) { return s.Bootstrap() }

// Deprecated: Use WipeIfSuperseded.
func (s *LocalRaftServer) GiveWay(ctx context.Context, recoveryCount uint64) error {
	return s.WipeIfSuperseded(ctx, recoveryCount)
}

// Deprecated: Use UpdateAdvertisedAddr.
func (s *LocalRaftServer) Readdress() { s.UpdateAdvertisedAddr() }

// Deprecated: Use LinearizableState.
func (s *LocalRaftServer) Settled(ctx context.Context) (*topology.State, error) {
	return s.LinearizableState(ctx)
}

// Deprecated: Use LinearizableAssignments.
func (s *LocalRaftServer) SettledAssignments(ctx context.Context, host string) (topology.HostAssignments, error) {
	return s.LinearizableAssignments(ctx, host)
}

// Deprecated: Use MissedQuorumRecovery.
func (s *LocalRaftServer) Superseded(recoveryCount uint64) bool {
	return s.MissedQuorumRecovery(recoveryCount)
}

// Deprecated: Use OnLeaderChange.
func (s *LocalRaftServer) WhenElected(callback func()) (stop func()) {
	return s.OnLeaderChange(callback)
}

// Deprecated: Use IsReportRecent.
func Reports(normalizedAge time.Duration) bool { return IsReportRecent(normalizedAge) }

// Deprecated: Use BuildProbeRing.
func RingOf(members []gossip.Member, now time.Time) reach.ProbeRing {
	return BuildProbeRing(members, now)
}

// Deprecated: Use WhyNotEnrolled.
func (r *Roster) NotEnrolled(name, id string) string { return r.WhyNotEnrolled(name, id) }

// Deprecated: Use CheckPeerNotRevoked.
func (r *Roster) RevokedPeer(cs tls.ConnectionState) error { return r.CheckPeerNotRevoked(cs) }

// Deprecated: Use WhyNotMember.
func (r *Roster) Stranger(cs tls.ConnectionState) string { return r.WhyNotMember(cs) }

// Deprecated: Use LeaderFromGossip.
func (r *Router) Announced() (addr string, term uint64) { return r.LeaderFromGossip() }

// Deprecated: Use TryEachVoter.
func (r *Router) InTurn(ctx context.Context, attemptTimeout time.Duration, send func(ctx context.Context, addr string) (settled bool, err error)) error {
	return r.TryEachVoter(ctx, attemptTimeout, send)
}

// Deprecated: Use ConfirmLeader.
func (r *Router) Leads(addr string) { r.ConfirmLeader(addr) }

// Deprecated: Use RecordFailedReport.
func (r *Router) Missed(addr string, sentAt time.Time) { r.RecordFailedReport(addr, sentAt) }

// Deprecated: Use SignVoterRequest.
func SealOrder(state *topology.State, host string, req api.VoterRequest) (api.VoterRequest, error) {
	return SignVoterRequest(state, host, req)
}

// Deprecated: Use IPChanged.
func (s *Self) Moved() <-chan struct{} { return s.IPChanged() }

// Deprecated: Use SubscribedEventPatterns.
func SensedEvents(assigned topology.HostAssignments) (patterns []string) {
	return SubscribedEventPatterns(assigned)
}

// Deprecated: Use RaftServerIDOf.
func ServerOf(m gossip.Member, hostID string) string { return RaftServerIDOf(m, hostID) }

// Deprecated: Use FormatWarnings.
func ShowNotes(warnings []api.Note) (shown []api.Note, line string) { return FormatWarnings(warnings) }

// Deprecated: Use NormalizeReportAge.
func Silence(age, reportInterval time.Duration) time.Duration {
	return NormalizeReportAge(age, reportInterval)
}
