// Package keys keeps the certificate and the gossip keys of a host current. A Keeper fetches both
// from a voter over trust.ALPNKeys, which needs neither gossip nor a certificate that is still valid,
// and answers such requests of other hosts. Status and Advance are the leader's part of a rotation
// of the gossip key.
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
	"github.com/ganglion-mesh/ganglion/internal/notify"
	"github.com/ganglion-mesh/ganglion/internal/pause"
	"github.com/ganglion-mesh/ganglion/trust"
)

const (
	// lookEvery is how often a host checks its certificate and its contact with the leader.
	lookEvery = 5 * time.Second
	// The pause between two rounds of requests doubles from retryFirst to retryLast. In a large mesh
	// it ends at retryPerHost for each host, and at retryLimit at most.
	retryFirst   = time.Second
	retryLast    = 10 * time.Second
	retryPerHost = 100 * time.Millisecond
	retryLimit   = 5 * time.Minute
	// The first request of a host comes within this time for each host of the mesh, because all hosts
	// may have the same cause. A host without a leader is in less of a hurry: mostly there is none.
	spreadPerHost     = 2 * time.Millisecond
	lostSpreadPerHost = 25 * time.Millisecond
	// noteBelow is the percentage of a certificate's life below which a failed renewal sets a note.
	noteBelow = 30
)

// Config configures a Keeper. Every field but Seeds is required.
type Config struct {
	Mesh        mesh.Membership
	Assignments mesh.Assignments
	Notes       *mesh.Notes
	Ring        *gossip.Keyring
	Invite      chan<- netip.AddrPort // see gossip.Config.Invitations

	Dir   string        // of the identity
	Seeds []string      // configured mesh addresses
	Life  time.Duration // of the certificates that this host signs
	Now   time.Time     // by this host's wall clock

	Leading  func() bool                          // whether this host leads and has passed its barrier
	Farewell func(topology.HostAssignments) error // accepts the final assignments of this host
	Changed  func()                               // called when Report would return something new
	Emit     func(events.Draft)
	Logger   *slog.Logger
}

// Keeper renews the certificate of this host and follows the gossip keys of the mesh. Exported
// methods are safe for concurrent use.
type Keeper struct {
	cfg     Config
	id      *trust.Identity
	issuer  *issuer
	clock   meshClock
	wake    chan struct{}          // cap 1
	leaders atomic.Pointer[uint64] // the step of the gossip keys in the leader's last answer

	// The rest belongs to Run's goroutine.
	contacts *contacts
	unsaved  bool  // the identity on disk is older than the one in use
	failure  error // why the last round has not renewed the certificate
}

// New returns a Keeper that does nothing before Run. From now on the identity checks certificates by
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

// Wake makes the Keeper look at the assignments. It never blocks.
func (k *Keeper) Wake() { notify.Send(k.wake) }

// Report returns this host's part of a report.
func (k *Keeper) Report() *api.KeysReport {
	return &api.KeysReport{GossipStep: k.id.GossipKeys().Step, CertificateEnds: k.id.Expires().Unix()}
}

// Acknowledged takes the leader's answer to a report. A relayed one counts too: a host with old
// gossip keys may know a voter and not the leader.
func (k *Keeper) Acknowledged(ack api.ReportAck) {
	if ack.MeshTime != 0 && !k.cfg.Leading() {
		k.clock.follow(time.UnixMilli(ack.MeshTime))
	} else if ack.Clock != 0 {
		k.clock.hear(time.UnixMilli(ack.Clock))
	}
	if last := k.leaders.Swap(&ack.GossipStep); last == nil || *last != ack.GossipStep {
		k.Wake()
	}
}

// Run keeps the certificate and the gossip keys current until ctx ends.
func (k *Keeper) Run(ctx context.Context) error {
	k.contacts.load()
	last, rounds := k.need(), 0
	next := time.Now().Add(k.firstPause(last, true)) // of a round
	for {
		now := k.need()
		switch {
		case now != last:
			last, next, rounds = now, time.Now().Add(k.firstPause(now, false)), 0
			continue
		case now == need{}:
			next = time.Now().Add(min(trust.Due(k.id.Certificate()).Sub(k.id.Now()), lookEvery))
			k.failure = nil
			k.contacts.save()
		case !time.Now().Before(next):
			k.round(ctx)
			next, rounds = time.Now().Add(k.retryPause(rounds)), rounds+1
			k.Wake()
		}
		k.save()
		k.cfg.Notes.Set(health.HostCertificate, "renewal", renewalNote(k.id, k.failure))
		select {
		case <-ctx.Done():
			return nil
		case <-k.wake:
		case <-time.After(min(pause.Tick(lookEvery), time.Until(next))):
		}
	}
}

// need holds the causes for a round of requests. The zero value is none.
type need struct {
	lacks bool // the certificate is due, or the mesh has other gossip keys
	lost  bool // no leader gets the reports of this host, perhaps for one of these causes
}

func (k *Keeper) need() need {
	return need{lacks: k.due() || k.behind(), lost: !k.cfg.Mesh.Router.Contact.Holds()}
}

// due reports whether the certificate is to be renewed.
func (k *Keeper) due() bool { return !k.id.Now().Before(trust.Due(k.id.Certificate())) }

// behind reports whether the mesh has other gossip keys than this host. The leader's step is the
// lower one after its log was put back from a backup.
func (k *Keeper) behind() bool {
	step := k.id.GossipKeys().Step
	if leaders := k.leaders.Load(); leaders != nil {
		return *leaders != step && k.cfg.Mesh.Router.Contact.Holds() || k.cfg.Assignments.Current().GossipStep > max(step, *leaders)
	}
	return k.cfg.Assignments.Current().GossipStep > step
}

// firstPause returns the time until the first round. A host that only lacks a leader may have missed
// a rotation. That is likely after its start, and unlikely while gossip names a leader.
func (k *Keeper) firstPause(n need, started bool) time.Duration {
	pace := k.cfg.Mesh.Pace
	if n.lacks {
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
	return pause.Jitter(min(first<<min(rounds, 10), longest))
}

// round asks this host's own Raft server, and then other hosts, until a voter that is in contact
// with the leader has given this host all that it lacks.
func (k *Keeper) round(ctx context.Context) {
	if k.cfg.Assignments.Current().Gone != nil {
		return
	}
	k.failure = errNoVoter
	done := func(a answer) bool { return a.Gone != nil || a.Fresh && !k.due() && (a.Leads || !k.behind()) }
	own := k.issuer.answer(k.id.Certificate(), k.due())
	if k.take(ctx, own); done(own) {
		return
	}
	queue := k.contacts.queue()
	for addr, ok := queue.next(); ok && ctx.Err() == nil; addr, ok = queue.next() {
		a, err := k.ask(ctx, addr)
		if err != nil {
			k.cfg.Logger.Debug("ask for certificate and gossip keys", "addr", addr, "error", err)
			continue
		}
		if k.take(ctx, a); done(a) {
			return
		}
		queue.prefer(a.Voters)
	}
	if k.due() && ctx.Err() == nil {
		k.take(ctx, k.issuer.signOwn())
	}
}

var errNoVoter = errors.New("no voter that is in contact with the leader answers")

// take uses an answer of a holder of the authority's key.
func (k *Keeper) take(ctx context.Context, a answer) {
	if a.Refused != "" {
		k.failure = errors.New(a.Refused)
	}
	k.giveWay(ctx, a)
	if len(a.Cert) > 0 {
		k.takeCertificate(a.Cert)
	}
	if a.Gossip != nil {
		k.takeGossipKeys(*a.Gossip, a.Leads)
	}
	if at, err := netip.ParseAddrPort(a.GossipAddr); err == nil {
		select {
		case k.cfg.Invite <- at:
		default: // another is waiting
		}
	}
}

func (k *Keeper) takeCertificate(cert []byte) {
	expired := k.id.Now().After(k.id.Expires())
	if k.failure = k.id.SetCertificate(cert); k.failure != nil {
		return
	}
	k.unsaved = true
	k.save()
	k.cfg.Emit(events.New(events.HostSubject(k.cfg.Mesh.Self.Name), events.HostCertificateRenewed{
		Ends: k.id.Expires().UTC().Format(time.RFC3339), Expired: expired,
	}))
	k.cfg.Changed()
}

// takeGossipKeys uses the keys of a later step. Only the leader's keys replace any others.
func (k *Keeper) takeGossipKeys(keys trust.GossipKeys, leaders bool) {
	held := k.id.GossipKeys()
	same := keys.Step == held.Step && bytes.Equal(keys.Primary, held.Primary) && bytes.Equal(keys.Other, held.Other)
	if same || !leaders && keys.Step <= held.Step {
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
	if last := k.leaders.Load(); last != nil && *last < keys.Step {
		k.leaders.CompareAndSwap(last, &keys.Step) // the leader's last answer is older than these keys
	}
	k.unsaved = true
	k.save()
	rotation := topology.GossipRotation{Step: keys.Step}
	k.cfg.Logger.Info("gossip keys changed", "generation", rotation.Generation(), "phase", rotation.Phase())
	k.cfg.Changed()
}

// save stores the identity if it has changed. On a full disk the new certificate and keys stay in
// use; an agent that restarts meanwhile fetches them again.
func (k *Keeper) save() {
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

// renewalNote is empty unless a renewal fails and the end of the certificate comes near.
func renewalNote(id *trust.Identity, failure error) string {
	cert := id.Certificate()
	if failure == nil || cert.NotAfter.Sub(id.Now()) > trust.Life(cert)/100*noteBelow {
		return ""
	}
	return fmt.Sprintf("its certificate, valid until %s, is not renewed: %v; the agent keeps trying (ganglion peers, ganglion keys status)",
		cert.NotAfter.UTC().Format(time.DateOnly), failure)
}
