// Package keys keeps a host's certificate and gossip keys up to date. A Keeper fetches them from a voter, and also serves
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

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/mesh"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/health"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
	"github.com/ganglion-mesh/ganglion/trust"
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
	// A failing renewal shows a warning on the host once less than noteBelowPercent of the certificate's lifetime remains.
	noteBelowPercent = 30
)

// Config configures a Keeper. Every field but Seeds is required.
type Config struct {
	Mesh        mesh.Membership
	Assignments mesh.Assignments
	Notes       *mesh.Notes
	Ring        *gossip.Keyring
	Invite      chan<- netip.AddrPort // receives the gossip address of a voter to join; see gossip.Config.Invitations

	Dir   string        // directory that stores this host's identity
	Seeds []string      // configured mesh addresses
	Life  time.Duration // validity period of the certificates that this host signs
	Now   time.Time     // this host's wall-clock time; used for certificates until a voter sends its own

	Leading  func() bool                          // whether this host leads and has applied all earlier entries
	Farewell func(topology.HostAssignments) error // called with this host's final assignments when the mesh has removed it
	Changed  func()                               // called when Report would return something new
	Emit     func(events.Draft)
	Logger   *slog.Logger
}

// Keeper renews the certificate of this host and follows the gossip keys of the mesh. Exported
// methods are safe for concurrent use.
type Keeper struct {
	cfg        Config
	id         *trust.Identity
	issuer     *issuer
	clock      meshClock
	wake       chan struct{}          // capacity 1; signals Run to check the certificate and the gossip keys again
	leaderStep atomic.Pointer[uint64] // version of the gossip keys that the leader last announced

	// The rest belongs to Run's goroutine.
	contacts *contacts
	unsaved  bool  // the identity on disk is older than the one in use
	failure  error // why the last attempt to renew the certificate failed
}

// New returns a Keeper that does nothing until Run is called. From then on, the host's identity checks certificates by
// the Keeper's clock.
func New(cfg Config) *Keeper {
	id := cfg.Mesh.Self.Identity
	id.SetTime(cfg.Now)
	return &Keeper{
		cfg: cfg, id: id, clock: meshClock{id: id}, wake: make(chan struct{}, 1),
		issuer:   &issuer{mesh: cfg.Mesh, assignments: cfg.Assignments, life: cfg.Life, leading: cfg.Leading, log: cfg.Logger},
		contacts: &contacts{mesh: cfg.Mesh, dir: cfg.Dir, seeds: cfg.Seeds, log: cfg.Logger},
	}
}

// Wake makes the Keeper check the assignments again. It never blocks.
func (k *Keeper) Wake() { wakeup.Send(k.wake) }

// Report returns the state of the gossip keys and the certificate, for this host's report to the leader.
func (k *Keeper) Report() *api.KeysReport {
	return &api.KeysReport{GossipStep: k.id.GossipKeys().Step, CertificateEnds: k.id.Expires().Unix()}
}

// Acknowledged reads the mesh's time and the current version of the gossip keys from the leader's reply to a host report.
// Replies relayed by another voter count too. A host with outdated keys cannot find the leader through gossip, and may get
// no other replies.
func (k *Keeper) Acknowledged(ack api.ReportAck) {
	if ack.MeshTime != 0 && !k.cfg.Leading() {
		k.clock.followLeader(time.UnixMilli(ack.MeshTime))
	} else if ack.Clock != 0 {
		k.clock.observeMajority(time.UnixMilli(ack.Clock))
	}
	if last := k.leaderStep.Swap(&ack.GossipStep); last == nil || *last != ack.GossipStep {
		k.Wake()
	}
}

// Run keeps the certificate and the gossip keys current until ctx ends.
func (k *Keeper) Run(ctx context.Context) error {
	k.contacts.load()
	last, rounds := k.reasonsToRequestKeys(), 0
	next := time.Now().Add(k.firstRequestDelay(last, true)) // when the next round of requests is due
	for {
		now := k.reasonsToRequestKeys()
		switch {
		case now != last:
			last, next, rounds = now, time.Now().Add(k.firstRequestDelay(now, false)), 0
			continue
		case now == keyRequestReasons{}:
			next = time.Now().Add(min(trust.Due(k.id.Certificate()).Sub(k.id.Now()), checkInterval))
			k.failure = nil
			k.contacts.save()
		case !time.Now().Before(next):
			k.requestKeysFromVoters(ctx)
			next, rounds = time.Now().Add(k.retryPause(rounds)), rounds+1
			k.Wake()
		}

		k.saveIdentity()
		k.cfg.Notes.Set(health.HostCertificate, "renewal", renewalNote(k.id, k.failure))
		select {
		case <-ctx.Done():
			return nil
		case <-k.wake:
		case <-time.After(min(sleep.Tick(checkInterval), time.Until(next))):
		}
	}
}

// keyRequestReasons holds the reasons to ask other hosts for keys. The zero value means that there is none.
type keyRequestReasons struct {
	outdated bool // the certificate is due for renewal, or the mesh uses different gossip keys
	noLeader bool // no leader gets this host's reports, perhaps because its certificate or keys are outdated
}

func (k *Keeper) reasonsToRequestKeys() keyRequestReasons {
	return keyRequestReasons{outdated: k.isRenewalDue() || k.hasStaleGossipKeys(), noLeader: !k.cfg.Mesh.Router.Contact.Holds()}
}

// isRenewalDue reports whether this host's certificate should be renewed now.
func (k *Keeper) isRenewalDue() bool { return !k.id.Now().Before(trust.Due(k.id.Certificate())) }

// hasStaleGossipKeys reports whether this host's gossip keys differ from those that the mesh uses. Keys with a higher
// version than the leader's are stale too. That happens after the mesh has been restored from a backup.
func (k *Keeper) hasStaleGossipKeys() bool {
	step := k.id.GossipKeys().Step
	if leaders := k.leaderStep.Load(); leaders != nil {
		return *leaders != step && k.cfg.Mesh.Router.Contact.Holds() || k.cfg.Assignments.Current().GossipStep > max(step, *leaders)
	}
	return k.cfg.Assignments.Current().GossipStep > step
}

// firstRequestDelay returns how long to wait before asking the voters for keys. The wait is shortest if the certificate or
// the keys are known to be outdated. Otherwise the host only suspects a missed key rotation, because it cannot reach the
// leader. It waits longest if that is unlikely: the agent has been running all along, and gossip still shows a leader.
func (k *Keeper) firstRequestDelay(n keyRequestReasons, started bool) time.Duration {
	pace := k.cfg.Mesh.Pace
	if n.outdated {
		return rand.N(pace.PerHost(spreadPerHost) + 1)
	}
	wait := retryFirst
	if leader, _ := k.cfg.Mesh.Router.Announced(); leader != "" && !started {
		wait = retryLast
	}
	return pace.Stretch(wait) + rand.N(pace.PerHost(lostSpreadPerHost)+1)
}

func (k *Keeper) retryPause(rounds int) time.Duration {
	pace := k.cfg.Mesh.Pace
	longest := min(max(pace.Stretch(retryLast), pace.PerHost(retryPerHost)), retryLimit)
	first := max(pace.Stretch(retryFirst), pace.PerHost(spreadPerHost))
	return sleep.Jitter(min(first<<min(rounds, 10), longest))
}

// requestKeysFromVoters makes one attempt to get an up-to-date certificate and gossip keys. It tries the local Raft server
// first, and then other hosts in turn. It stops once a voter that is in contact with the leader has supplied everything
// needed.
func (k *Keeper) requestKeysFromVoters(ctx context.Context) {
	if k.cfg.Assignments.Current().Gone != nil {
		return
	}
	k.failure = errNoVoter
	done := func(a keysAnswer) bool {
		return a.Gone != nil || a.Fresh && !k.isRenewalDue() && (a.Leads || !k.hasStaleGossipKeys())
	}
	own := k.issuer.answer(k.id.Certificate(), k.isRenewalDue())
	if k.applyAnswer(ctx, own); done(own) {
		return
	}

	queue := k.contacts.addrsToAsk()
	for addr, ok := queue.next(); ok && ctx.Err() == nil; addr, ok = queue.next() {
		a, err := k.requestKeysFrom(ctx, addr)
		if err != nil {
			k.cfg.Logger.Debug("ask for certificate and gossip keys", "addr", addr, "error", err)
			continue
		}
		if k.applyAnswer(ctx, a); done(a) {
			return
		}
		queue.prefer(a.Voters)
	}

	if k.isRenewalDue() && ctx.Err() == nil {
		k.applyAnswer(ctx, k.issuer.renewOwnCertificate())
	}
}

var errNoVoter = errors.New("no voter that is in contact with the leader answers")

// applyAnswer applies an answer that was signed by the mesh's CA, or made by this host.
func (k *Keeper) applyAnswer(ctx context.Context, a keysAnswer) {
	if a.Refused != "" {
		k.failure = errors.New(a.Refused)
	}
	k.applyRecoveryOrRemoval(ctx, a)
	if len(a.Cert) > 0 {
		k.installCertificate(a.Cert)
	}
	if a.Gossip != nil {
		k.installGossipKeys(*a.Gossip, a.Leads)
	}
	if at, err := netip.ParseAddrPort(a.GossipAddr); err == nil {
		select {
		case k.cfg.Invite <- at:
		default: // gossip already has an address queued to join
		}
	}
}

func (k *Keeper) installCertificate(cert []byte) {
	expired := k.id.Now().After(k.id.Expires())
	if k.failure = k.id.SetCertificate(cert); k.failure != nil {
		return
	}

	k.unsaved = true
	k.saveIdentity()
	k.cfg.Emit(events.New(events.HostSubject(k.cfg.Mesh.Self.Name), events.HostCertificateRenewed{
		Ends: k.id.Expires().UTC().Format(time.RFC3339), Expired: expired,
	}))
	k.cfg.Changed()
}

// installGossipKeys adopts gossip keys of a later rotation step. If they come from the leader, it adopts them whatever their step.
func (k *Keeper) installGossipKeys(keys trust.GossipKeys, fromLeader bool) {
	held := k.id.GossipKeys()
	same := keys.Step == held.Step && bytes.Equal(keys.Primary, held.Primary) && bytes.Equal(keys.Other, held.Other)
	if same || !fromLeader && keys.Step <= held.Step {
		return
	}

	err := k.cfg.Ring.Set(keys.Primary, keys.Other)
	if err == nil {
		err = k.id.SetGossipKeys(keys)
	}
	if err != nil {
		k.cfg.Logger.Warn("use the gossip keys of the mesh", "error", err)
		return
	}

	if last := k.leaderStep.Load(); last != nil && *last < keys.Step {
		// The leader must have moved on to this key version too. Record that, so that the new keys do not look stale.
		k.leaderStep.CompareAndSwap(last, &keys.Step)
	}
	k.unsaved = true
	k.saveIdentity()
	rotation := topology.GossipRotation{Step: keys.Step}
	k.cfg.Logger.Info("gossip keys changed", "generation", rotation.Generation(), "phase", rotation.Phase())
	k.cfg.Changed()
}

// saveIdentity stores the identity if it has changed. On a full disk the new certificate and keys stay in
// use; an agent that restarts meanwhile fetches them again.
func (k *Keeper) saveIdentity() {
	if !k.unsaved {
		return
	}
	note := ""
	if err := trust.SaveIdentity(k.cfg.Dir, k.id); err != nil {
		k.cfg.Logger.Debug("store certificate and gossip keys", "error", err)
		note = "its new certificate or gossip key is in use but not stored, because " + k.cfg.Dir + " takes no writes: free some room or repair the disk"
	}
	k.unsaved = note != ""
	k.cfg.Notes.Set(health.HostCertificate, "stored keys", note)
}

// renewalNote returns the text of a warning if the certificate expires soon and its renewal is failing, and "" otherwise.
func renewalNote(id *trust.Identity, failure error) string {
	cert := id.Certificate()
	if failure == nil || cert.NotAfter.Sub(id.Now()) > trust.Life(cert)/100*noteBelowPercent {
		return ""
	}
	return fmt.Sprintf("its certificate, valid until %s, is not renewed: %v; the agent keeps trying (ganglion peers, ganglion keys status)",
		cert.NotAfter.UTC().Format(time.DateOnly), failure)
}
