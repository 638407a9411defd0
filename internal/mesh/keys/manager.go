// Package keys keeps a host's certificate and gossip keys up to date. A Manager fetches them from a voter, and also serves
// such requests from other hosts. The protocol, trust.ALPNKeys, works without gossip and with an expired certificate. The
// package also has the functions with which the leader drives a rotation of the gossip key.
package keys

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/netip"
	"sync/atomic"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/eventlog"
	"github.com/ganglion-mesh/ganglion/internal/lib/doubling"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
	"github.com/ganglion-mesh/ganglion/internal/trust"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
)

const (
	// checkInterval is how often a host checks its certificate and its contact with the leader.
	checkInterval = 5 * time.Second
	// The pause between two rounds of requests doubles from retryFirst to retryLast. In a large mesh it grows to
	// retryPerHost times the number of hosts, but not beyond retryLimit.
	retryFirst   = time.Second
	retryLast    = 10 * time.Second
	retryPerHost = 100 * time.Millisecond
	retryLimit   = 5 * time.Minute
	// All hosts may need new keys at the same moment, so each delays its first request by a random time of up to
	// spreadPerHost times the number of hosts. The longer lostSpreadPerHost applies if a host asks only because it reaches
	// no leader. The usual cause of that is a leader outage, which new keys would not fix.
	spreadPerHost     = 2 * time.Millisecond
	lostSpreadPerHost = 25 * time.Millisecond
	// A failing renewal shows a warning on the host once less than warnBelowPercent of the certificate's lifetime remains.
	warnBelowPercent = 30
)

// Config configures a Manager. Every field but Seeds is required.
type Config struct {
	Mesh        mesh.Membership
	Assignments mesh.Assignments
	Notes       *mesh.HostWarnings
	Ring        *gossip.Keyring
	Invite      chan<- netip.AddrPort // receives the gossip address of a voter to join; see gossip.Config.Invitations

	Dir   string        // directory that stores this host's identity
	Seeds []string      // configured mesh addresses
	Life  time.Duration // validity period of the certificates that this host signs
	Now   time.Time     // this host's wall-clock time; used for certificates until a voter sends its own

	Leading  func() bool                       // whether this host leads and has applied all earlier entries
	Farewell func(state.HostAssignments) error // called with this host's final assignments when the mesh has removed it
	Changed  func()                            // called when Report would return something new
	Emit     func(eventlog.Draft)
	Logger   *slog.Logger
}

// Manager renews the certificate of this host and follows the gossip keys of the mesh. Exported
// methods are safe for concurrent use.
type Manager struct {
	cfg        Config
	id         *trust.Identity
	issuer     *issuer
	clock      meshClock
	wake       chan struct{}          // capacity 1; signals Run to check the certificate and the gossip keys again
	leaderStep atomic.Pointer[uint64] // version of the gossip keys that the leader last announced

	// The rest belongs to Run's goroutine.
	addressBook *hostAddressBook
	unsaved     bool  // the identity on disk is older than the one in use
	failure     error // why the last attempt to renew the certificate failed
}

// New returns a Manager that does nothing until Run is called. From then on, the host's identity checks certificates by
// the Manager's clock.
func New(cfg Config) *Manager {
	id := cfg.Mesh.Self.Identity
	id.SetExpiryCheckTime(cfg.Now)
	return &Manager{
		cfg: cfg, id: id, clock: meshClock{id: id}, wake: make(chan struct{}, 1),
		issuer:      &issuer{mesh: cfg.Mesh, assignments: cfg.Assignments, certLifetime: cfg.Life, leading: cfg.Leading, log: cfg.Logger},
		addressBook: &hostAddressBook{mesh: cfg.Mesh, dir: cfg.Dir, seeds: cfg.Seeds, log: cfg.Logger},
	}
}

// Wake makes the Manager check the assignments again. It never blocks.
func (mgr *Manager) Wake() { wakeup.Send(mgr.wake) }

// Report returns the state of the gossip keys and the certificate, for this host's report to the leader.
func (mgr *Manager) Report() *peerapi.KeysReport {
	return &peerapi.KeysReport{GossipStep: mgr.id.GossipKeys().Step, CertificateEnds: mgr.id.Expires().Unix()}
}

// HandleReportAck reads the mesh's time and the current version of the gossip keys from the leader's reply to a host report.
// Replies relayed by another voter count too. A host with outdated keys cannot find the leader through gossip, and may get
// no other replies.
func (mgr *Manager) HandleReportAck(ack peerapi.ReportAck) {
	if ack.MeshTime != 0 && !mgr.cfg.Leading() {
		mgr.clock.followLeader(time.UnixMilli(ack.MeshTime))
	} else if ack.Clock != 0 {
		mgr.clock.followMajorityTime(time.UnixMilli(ack.Clock))
	}
	if last := mgr.leaderStep.Swap(&ack.GossipStep); last == nil || *last != ack.GossipStep {
		mgr.Wake()
	}
}

// Run keeps the certificate and the gossip keys current until ctx ends.
func (mgr *Manager) Run(ctx context.Context) error {
	mgr.addressBook.load()
	last, rounds := mgr.reasonsToRefreshCredentials(), 0
	next := time.Now().Add(mgr.firstRequestDelay(last, true)) // when the next round of requests is due
	for {
		reasons := mgr.reasonsToRefreshCredentials()
		switch {
		case reasons != last:
			last, next, rounds = reasons, time.Now().Add(mgr.firstRequestDelay(reasons, false)), 0
			continue
		case reasons == credentialRefreshReasons{}:
			next = time.Now().Add(min(trust.RenewalTime(mgr.id.Certificate()).Sub(mgr.id.ExpiryCheckTime()), checkInterval))
			mgr.failure = nil
			mgr.addressBook.save()
		case !time.Now().Before(next):
			mgr.requestKeysFromVoters(ctx)
			next, rounds = time.Now().Add(mgr.retryPause(rounds)), rounds+1
			mgr.Wake()
		}

		mgr.saveIdentity()
		mgr.cfg.Notes.Set(troubles.HostCertificate, "renewal", renewalWarning(mgr.id, mgr.failure))
		select {
		case <-ctx.Done():
			return nil
		case <-mgr.wake:
		case <-time.After(min(sleep.UntilNextTick(checkInterval), time.Until(next))):
		}
	}
}

// credentialRefreshReasons holds the reasons to ask other hosts for keys. The zero value means that there is none.
type credentialRefreshReasons struct {
	outdated bool // the certificate is due for renewal, or the mesh uses different gossip keys
	noLeader bool // no leader gets this host's reports, perhaps because its certificate or keys are outdated
}

func (mgr *Manager) reasonsToRefreshCredentials() credentialRefreshReasons {
	return credentialRefreshReasons{outdated: mgr.isRenewalDue() || mgr.hasStaleGossipKeys(), noLeader: !mgr.cfg.Mesh.Router.Contact.IsRecent()}
}

// isRenewalDue reports whether this host's certificate should be renewed now.
func (mgr *Manager) isRenewalDue() bool {
	return !mgr.id.ExpiryCheckTime().Before(trust.RenewalTime(mgr.id.Certificate()))
}

// hasStaleGossipKeys reports whether this host's gossip keys differ from those that the mesh uses. Keys with a higher
// version than the leader's are stale too. That happens after the mesh has been restored from a backup.
func (mgr *Manager) hasStaleGossipKeys() bool {
	step := mgr.id.GossipKeys().Step
	if leaders := mgr.leaderStep.Load(); leaders != nil {
		return *leaders != step && mgr.cfg.Mesh.Router.Contact.IsRecent() || mgr.cfg.Assignments.Current().GossipStep > max(step, *leaders)
	}
	return mgr.cfg.Assignments.Current().GossipStep > step
}

// firstRequestDelay returns how long to wait before asking the voters for keys. The wait is shortest if the certificate or
// the keys are known to be outdated. Otherwise the host only suspects a missed key rotation, because it cannot reach the
// leader. It waits longest if that is unlikely: the agent has been running all along, and gossip still shows a leader.
func (mgr *Manager) firstRequestDelay(reasons credentialRefreshReasons, justStarted bool) time.Duration {
	pace := mgr.cfg.Mesh.Pace
	if reasons.outdated {
		return rand.N(pace.ScaleByHostCount(spreadPerHost) + 1)
	}
	wait := retryFirst
	if leader, _ := mgr.cfg.Mesh.Router.LeaderFromGossip(); leader != "" && !justStarted {
		wait = retryLast
	}
	return pace.ScaleByLoad(wait) + rand.N(pace.ScaleByHostCount(lostSpreadPerHost)+1)
}

func (mgr *Manager) retryPause(rounds int) time.Duration {
	pace := mgr.cfg.Mesh.Pace
	longest := min(max(pace.ScaleByLoad(retryLast), pace.ScaleByHostCount(retryPerHost)), retryLimit)
	first := max(pace.ScaleByLoad(retryFirst), pace.ScaleByHostCount(spreadPerHost))
	return sleep.Jitter(doubling.Nth(rounds, first, longest))
}

// requestKeysFromVoters makes one attempt to get an up-to-date certificate and gossip keys. It tries the local Raft server
// first, and then other hosts in turn. It stops once a voter that is in contact with the leader has supplied everything
// needed.
func (mgr *Manager) requestKeysFromVoters(ctx context.Context) {
	if mgr.cfg.Assignments.Current().Gone != nil {
		return
	}
	mgr.failure = errNoVoter
	done := func(a keysAnswer) bool {
		return a.Gone != nil || a.Fresh && !mgr.isRenewalDue() && (a.Leads || !mgr.hasStaleGossipKeys())
	}
	localAnswer := mgr.issuer.answer(mgr.id.Certificate(), mgr.isRenewalDue())
	if mgr.applyAnswer(ctx, localAnswer); done(localAnswer) {
		return
	}

	queue := mgr.addressBook.addrsToAsk()
	for addr, ok := queue.next(); ok && ctx.Err() == nil; addr, ok = queue.next() {
		a, err := mgr.requestKeysFrom(ctx, addr)
		if err != nil {
			mgr.cfg.Logger.Debug("ask for certificate and gossip keys", "addr", addr, "error", err)
			continue
		}
		if mgr.applyAnswer(ctx, a); done(a) {
			return
		}
		queue.prefer(a.Voters)
	}

	if mgr.isRenewalDue() && ctx.Err() == nil {
		mgr.applyAnswer(ctx, mgr.issuer.renewOwnCertificate())
	}
}

var errNoVoter = errors.New("no voter that is in contact with the leader answers")

// applyAnswer applies an answer that was signed by the mesh's CA, or made by this host.
func (mgr *Manager) applyAnswer(ctx context.Context, a keysAnswer) {
	if a.Refused != "" {
		mgr.failure = errors.New(a.Refused)
	}
	mgr.stopIfSupersededOrRemoved(ctx, a)
	if len(a.Cert) > 0 {
		mgr.installCertificate(a.Cert)
	}
	if a.Gossip != nil {
		mgr.installGossipKeys(*a.Gossip, a.Leads)
	}
	if at, err := netip.ParseAddrPort(a.GossipAddr); err == nil {
		select {
		case mgr.cfg.Invite <- at:
		default: // gossip already has an address queued to join
		}
	}
}

func (mgr *Manager) installCertificate(cert []byte) {
	expired := mgr.id.ExpiryCheckTime().After(mgr.id.Expires())
	if mgr.failure = mgr.id.SetCertificate(cert); mgr.failure != nil {
		return
	}

	mgr.unsaved = true
	mgr.saveIdentity()
	mgr.cfg.Emit(eventlog.New(eventlog.HostSubject(mgr.cfg.Mesh.Self.Name), events.HostCertificateRenewed{
		Ends: mgr.id.Expires().UTC().Format(time.RFC3339), Expired: expired,
	}))
	mgr.cfg.Changed()
}

// installGossipKeys adopts gossip keys of a later rotation step. If they come from the leader, it adopts them whatever their step.
func (mgr *Manager) installGossipKeys(keys trust.GossipKeys, fromLeader bool) {
	held := mgr.id.GossipKeys()
	same := keys.Step == held.Step && bytes.Equal(keys.Primary, held.Primary) && bytes.Equal(keys.Other, held.Other)
	if same || !fromLeader && keys.Step <= held.Step {
		return
	}

	err := mgr.cfg.Ring.Set(keys.Primary, keys.Other)
	if err == nil {
		err = mgr.id.SetGossipKeys(keys)
	}
	if err != nil {
		mgr.cfg.Logger.Warn("use the gossip keys of the mesh", "error", err)
		return
	}

	if last := mgr.leaderStep.Load(); last != nil && *last < keys.Step {
		// The leader must have moved on to this key version too. Record that, so that the new keys do not look stale.
		mgr.leaderStep.CompareAndSwap(last, &keys.Step)
	}
	mgr.unsaved = true
	mgr.saveIdentity()
	rotation := state.GossipRotation{Step: keys.Step}
	mgr.cfg.Logger.Info("gossip keys changed", "generation", rotation.Generation(), "phase", rotation.Phase())
	mgr.cfg.Changed()
}

// saveIdentity stores the identity if it has changed. On a full disk the new certificate and keys stay in
// use; an agent that restarts meanwhile fetches them again.
func (mgr *Manager) saveIdentity() {
	if !mgr.unsaved {
		return
	}
	note := ""
	if err := trust.SaveIdentity(mgr.cfg.Dir, mgr.id); err != nil {
		mgr.cfg.Logger.Debug("store certificate and gossip keys", "error", err)
		note = "its new certificate or gossip key is in use but not stored, because " + mgr.cfg.Dir + " takes no writes: free some room or repair the disk"
	}
	mgr.unsaved = note != ""
	mgr.cfg.Notes.Set(troubles.HostCertificate, "stored keys", note)
}

// renewalWarning returns the text of a warning if the certificate expires soon and its renewal is failing, and "" otherwise.
func renewalWarning(id *trust.Identity, failure error) string {
	cert := id.Certificate()
	if failure == nil || cert.NotAfter.Sub(id.ExpiryCheckTime()) > trust.Life(cert)/100*warnBelowPercent {
		return ""
	}
	return fmt.Sprintf("its certificate, valid until %s, is not renewed: %v; the agent keeps trying (ganglion peers, ganglion keys status)",
		cert.NotAfter.UTC().Format(time.DateOnly), failure)
}
