// Package gossip tracks which hosts are in a mesh, whether they are alive, and how healthy they are. Serf decides
// membership. This package adds each host's health report (Vitals) to serf's packets. Gossip is only a hint, never
// authoritative, because anyone with the shared encryption key can forge it.
package gossip

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"path/filepath"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/hashicorp/serf/serf"

	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
)

// eventBuffer is the capacity of serf's event channel. It only has to absorb bursts, because the goroutine that drains
// the channel takes no lock and never stalls.
const eventBuffer = 1024

// saveEvery is the minimum interval between two writes of the file with other hosts' addresses.
const saveEvery = time.Second

// The cost of refreshing the member list grows with the number of members. So the next refresh waits refreshGap per
// member, up to maxRefreshGap.
const (
	refreshGap    = time.Millisecond
	maxRefreshGap = 2 * time.Second
)

// Pool is this host's membership in the mesh. Its methods can be called from any
// goroutine, before, during and after Run, and none of them waits on the network except
// Answers, ContactMissingHosts, Leave, Remove and SetTags.
type Pool struct {
	cfg           Config
	transport     memberlist.NodeAwareTransport // replaced only by Run, when the address changes
	lookup        resolver
	openTransport func(ip string) (memberlist.NodeAwareTransport, error)
	moveTo        chan string // capacity 1: the address to advertise from now on
	table         *vitalsTable
	roundTrips    roundTripTable
	peers         peerFile
	refreshNeeded chan struct{}  // capacity 1: signals that members may differ from serf's member list
	saveNeeded    chan struct{}  // capacity 1: the saved peers may be out of date
	failures      failureTracker // used only by joinLoop

	leaving         sync.WaitGroup
	backgroundCalls sync.WaitGroup      // goroutines started by runInBackground: port probes and joins
	tagsSemaphore   chan struct{}       // semaphore for SetTags; a mutex held across network I/O would stall tests' virtual time
	refreshMu       sync.Mutex          // serializes refreshMembers; held while serf's member list is read
	unconfirmed     unconfirmedFailures // guarded by refreshMu

	mu               sync.Mutex // guards the fields below; never held while calling serf or a callback
	self             netip.AddrPort
	former           []netip.AddrPort // addresses that this host advertised earlier
	previousPeers    []netip.AddrPort // addresses of other hosts that were known when serf was last started
	membersFrozen    bool             // the member list is frozen during a change of address; see SetAdvertiseIP
	serf             *serf.Serf       // nil unless Run is running
	tags             map[string]string
	members          []Member            // shared with callers, so it is replaced and never modified in place
	tagged           map[string][]Member // cached results of Tagged, by tag
	changed          chan struct{}
	left             bool
	joining          bool     // an attempt to join is under way
	pendingJoinAddrs []string // addresses through which this host is trying to join; nil once it has joined
	joinErr          error
	conflicts        conflictTracker
	refusedMembers   []Member // the last member list from another host that this host refused to merge
}

// New validates the config and binds the port. It starts no goroutine. A Pool that is never run must be closed.
func New(cfg Config) (*Pool, error) {
	cfg, err := cfg.validate()
	if err != nil {
		return nil, fmt.Errorf("configure gossip: %w", err)
	}
	p := &Pool{
		cfg: cfg, transport: cfg.Transport, tags: cfg.Tags, moveTo: make(chan string, 1),
		lookup: net.DefaultResolver.LookupNetIP, tagged: map[string][]Member{},
		refreshNeeded: make(chan struct{}, 1), saveNeeded: make(chan struct{}, 1), changed: make(chan struct{}),
		conflicts: conflictTracker{ch: make(chan error, 1)}, tagsSemaphore: make(chan struct{}, 1),
	}

	p.table = newVitalsTable(cfg.Name, p.notifyChanged)
	if cfg.Dir != "" {
		p.peers.path = filepath.Join(cfg.Dir, "gossip-peers.json")
	}
	p.openTransport = func(ip string) (memberlist.NodeAwareTransport, error) {
		return listen(cfg.Bind, int(p.advertisedAddr().Port()), ip)
	}

	if p.transport == nil {
		if p.transport, err = listen(cfg.Bind, cfg.Port, cfg.Advertise); err != nil {
			return nil, err
		}
	}
	return p, p.updateOwnAddr()
}

// Close releases the port of a Pool that is not run.
func (p *Pool) Close() error { return p.transport.Shutdown() }

// Run takes part in the mesh until ctx ends, and then returns nil. It joins through the seeds and through the hosts
// known before a restart, and never gives up. Returning is not a leave: other hosts see this one as failed, and it may
// come back.
func (p *Pool) Run(ctx context.Context) error {
	known, err := p.peers.load()
	if err != nil {
		p.cfg.Logger.Warn("known peers not read", "err", err)
	}
	for {
		newIP, err := p.runSerf(ctx, known)
		if p.hasLeft() { // do not rejoin if Leave was called during the address change
			<-ctx.Done()
		}
		if err != nil || ctx.Err() != nil {
			return err
		}
		if err := p.reopenTransport(newIP); err != nil {
			return fmt.Errorf("move gossip to %s: %w", newIP, err)
		}
		known = p.otherHostAddrs()
	}
}

// runSerf runs serf at one address until ctx ends, or until SetAdvertiseIP supplies a new address, which it returns.
func (p *Pool) runSerf(ctx context.Context, known []netip.AddrPort) (newIP string, err error) {
	if t, ok := p.transport.(*netTransport); ok {
		t.start()
	}
	events := make(chan serf.Event, eventBuffer)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	s, err := p.createSerf(ctx, events)
	if err != nil {
		return "", errors.Join(fmt.Errorf("start gossip: %w", err), p.transport.Shutdown())
	}

	p.mu.Lock()
	p.serf, p.previousPeers = s, known
	if p.pendingJoinAddrs = p.cfg.Seeds; known != nil { // hosts known from an earlier join take the place of the seeds
		p.pendingJoinAddrs = addrStrings(known)
	}
	p.mu.Unlock()
	p.refreshMembers()
	p.publishMissedTags(s)

	drainCtx, stopDrain := context.WithCancel(context.Background())
	var work, drain sync.WaitGroup
	drain.Go(func() { drainEvents(drainCtx, events, p.refreshNeeded) })
	work.Go(func() { p.refreshLoop(ctx) })
	work.Go(func() { p.saveLoop(ctx) })
	work.Go(func() { p.joinLoop(ctx, known) })
	newIP, ended := p.awaitStopOrAddrChange(ctx, s)
	cancel()

	p.mu.Lock()
	p.serf = nil
	p.mu.Unlock()
	p.leaving.Wait()   // serf panics if it is shut down during a leave
	err = s.Shutdown() // aborts a running join, so it must come before work.Wait
	work.Wait()
	p.backgroundCalls.Wait()
	stopDrain() // last, because serf may send events until here
	drain.Wait()
	if err = errors.Join(ended, err); err != nil {
		return "", fmt.Errorf("run gossip: %w", err)
	}
	return newIP, nil
}

// awaitStopOrAddrChange waits until ctx ends, serf shuts down, or SetAdvertiseIP supplies a new address, which it returns. It ignores a
// move after the host has left, because the host would then join again.
func (p *Pool) awaitStopOrAddrChange(ctx context.Context, s *serf.Serf) (newIP string, err error) {
	for {
		select {
		case <-ctx.Done():
			return "", nil
		case <-s.ShutdownCh():
			return "", errors.New("serf ended by itself")
		case to := <-p.moveTo:
			if p.releaseNameForNewAddr(s) {
				return to, nil
			}
		}
	}
}

// publishMissedTags gives serf the tags that were set while it was being created. They would
// otherwise be lost.
func (p *Pool) publishMissedTags(s *serf.Serf) {
	p.tagsSemaphore <- struct{}{}
	defer func() { <-p.tagsSemaphore }()
	p.publishTags(s)
}

// publishTags gives serf the current tags. The caller holds tagsSemaphore. memberlist silently drops the update if a
// refutation overtakes it, as after a restart, so publishTags checks the result and retries.
func (p *Pool) publishTags(s *serf.Serf) {
	const tries = 5
	tags := p.tagsWithMeshID()
	for i := 0; i < tries && s.State() == serf.SerfAlive && !maps.Equal(s.LocalMember().Tags, tags); i++ {
		if err := s.SetTags(tags); err != nil {
			p.cfg.Logger.Debug("tags are slow to spread", "err", err)
		}
		p.refreshMembers()
	}
}

// createSerf starts serf. It is called from Run and not from New, because serf starts goroutines at once.
func (p *Pool) createSerf(ctx context.Context, events chan<- serf.Event) (*serf.Serf, error) {
	mc := p.cfg.memberlistConfig()
	transport := &hookedTransport{NodeAwareTransport: p.transport, slowdown: p.cfg.Slowdown, hosts: p.Size}

	// Probe less often while this host lacks CPU time. The probe interval cannot be changed at run time, so sleep inside the
	// probe instead. Every probe calls either NotifyPingComplete or DisableTcpPingsForNode, and both hooks use delayProbe.
	delayProbe := func() {
		if slowdown := p.cfg.Slowdown(); slowdown > 1 {
			sleep.For(ctx, time.Duration(slowdown)*mc.ProbeInterval)
		}
	}
	mc.DisableTcpPingsForNode = func(string) bool { delayProbe(); return false }
	transport.install = func() {
		d := &delegate{serf: mc.Delegate, table: p.table, log: p.cfg.Logger}
		mc.Delegate, mc.Ping, mc.Alive = d, pingDelegate{d, &p.roundTrips, delayProbe}, newAdmissionCache(p.cfg.Name, mc.Alive)
	}
	mc.Transport = transport

	sc := serf.DefaultConfig()
	sc.NodeName = p.cfg.Name
	sc.Tags = p.tagsWithMeshID()
	sc.EventCh = events
	sc.MemberlistConfig = mc
	sc.LogOutput, sc.Logger = nil, mc.Logger
	sc.EnableNameConflictResolution = false // serf would shut down the host that loses, even if it runs copies
	sc.DisableCoordinates = true
	sc.ValidateNodeNames = true
	sc.ReconnectInterval = p.cfg.Timing.ReconnectInterval
	sc.BroadcastTimeout = 2 * time.Second
	sc.MinQueueDepth = 4096
	sc.EventBuffer, sc.QueryBuffer = 16, 16 // kept small: the buffers are unused, but sent in every state exchange
	sc.Merge = &memberAdmissionCheck{
		name: p.cfg.Name, mesh: p.cfg.MeshID, self: p.advertisedAddr(), former: p.formerAddrs(),
		formerUntil: time.Now().Add(formerAddrGrace), onConflict: p.recordNameConflict, onRefusedExchange: p.recordRefusedMembers,
	}

	// Serf's snapshot file stays disabled, because its 500 ms ticker would keep waking an idle host. Nothing in it is
	// needed: peerFile saves the addresses for rejoining, and serf's Lamport clock catches up at the first state sync.
	s, err := serf.Create(sc)
	if err != nil {
		return nil, err
	}
	if !transport.installed {
		return nil, errors.Join(errors.New("install the vitals delegate: unknown version of memberlist"), s.Shutdown())
	}
	return s, nil
}

// memberlistConfig returns settings that have proved themselves in meshes of 3 to 5,000
// hosts.
func (c Config) memberlistConfig() *memberlist.Config {
	t := c.Timing
	mc := memberlist.DefaultLANConfig()
	mc.Name = c.Name
	mc.Label = c.MeshID
	if mc.SecretKey = c.Key; c.Keyring != nil {
		mc.SecretKey, mc.Keyring = nil, c.Keyring.ring
	}
	mc.ProbeInterval, mc.ProbeTimeout = t.ProbeInterval, t.ProbeTimeout
	mc.GossipInterval, mc.PushPullInterval = t.GossipInterval, t.PushPullInterval
	// Spread updates more reliably and detect failures sooner than by default. RetransmitMult is raised so that updates
	// reach every host. SuspicionMaxTimeoutMult is halved so that a suspect is declared dead in time, even if few hosts are
	// left to confirm it.
	mc.RetransmitMult = urgentMult
	mc.SuspicionMaxTimeoutMult = 3
	mc.DeadNodeReclaimTime = 10 * time.Second // after this, a dead host's name may be used at a new address
	mc.HandoffQueueDepth = 4096
	mc.UDPBufferSize = maxPacketPayload
	mc.EnableCompression = false // costs 80 kB of garbage a packet and adds no capacity
	mc.Logger = newLogBridge(c.Logger)
	mc.LogOutput = nil
	return mc
}

// drainEvents empties serf's event channel, and signals dirty for each event. It takes no lock, because serf sends to
// the channel while it holds its own locks.
func drainEvents(ctx context.Context, events <-chan serf.Event, dirty chan<- struct{}) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-events:
			notify(dirty)
		}
	}
}

// notify wakes the receiver of c without blocking. A busy receiver finds the signal later.
func notify(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// refreshLoop refreshes the members after events. It also does so periodically, however many
// events arrive, because an event may have been dropped.
func (p *Pool) refreshLoop(ctx context.Context) {
	timer := time.NewTimer(SampleInterval)
	defer timer.Stop()
	for unconfirmed := false; ; {
		var recheck <-chan time.Time
		if unconfirmed {
			recheck = time.After(failureGraceStep)
		}
		select {
		case <-ctx.Done():
			return
		case <-p.refreshNeeded:
			unconfirmed = p.refreshMembers()
			sleep.For(ctx, min(time.Duration(p.Size())*refreshGap, maxRefreshGap)*time.Duration(p.cfg.Slowdown()))
		case <-recheck:
			unconfirmed = p.refreshMembers()
		case <-timer.C:
			unconfirmed = p.refreshMembers()
			p.table.dropExpired(time.Now())
			p.roundTrips.dropStale(time.Now())
			notify(p.saveNeeded) // retry a failed save
			timer.Reset(sleep.UntilNextTick(RefreshInterval(p.Size())))
		}
	}
}

// saveLoop saves the addresses of other hosts as soon as they change. A host without seeds that is killed before the
// save stays alone until other hosts find it.
func (p *Pool) saveLoop(ctx context.Context) {
	save := func() {
		if err := p.peers.save(p.Members(), p.cfg.Name); err != nil {
			p.cfg.Logger.Warn("known peers not saved", "err", err)
		}
	}
	for {
		select {
		case <-ctx.Done():
			save()
			return
		case <-p.saveNeeded:
			save()
			sleep.For(ctx, saveEvery)
		}
	}
}

// refreshMembers updates the member list from serf. It reports whether some member's failure is still unconfirmed.
func (p *Pool) refreshMembers() (hasUnconfirmedFailures bool) {
	p.refreshMu.Lock()
	defer p.refreshMu.Unlock()
	p.mu.Lock()
	s, before, updatesPaused := p.serf, p.members, p.membersFrozen
	p.mu.Unlock()
	if s == nil || updatesPaused {
		return false
	}

	seen, now := s.Members(), time.Now()
	p.unconfirmed = p.unconfirmed.maskRecentFailures(before, seen, time.Duration(p.cfg.Slowdown()-1)*failureGraceStep, now)
	after, changed := reconcileMembers(before, seen, now)
	if !changed {
		return len(p.unconfirmed) > 0
	}

	present := 0
	for _, m := range after {
		if m.Status != StatusLeft {
			present++
		}
	}
	p.table.hosts.Store(int64(present))

	p.mu.Lock()
	p.members = after
	clear(p.tagged)
	p.mu.Unlock()
	p.notifyChanged()
	notify(p.saveNeeded)
	return len(p.unconfirmed) > 0
}

// notifyChanged wakes all callers that wait on Changed.
func (p *Pool) notifyChanged() {
	p.mu.Lock()
	close(p.changed)
	p.changed = make(chan struct{})
	p.mu.Unlock()
}

func (p *Pool) runningSerf() *serf.Serf {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.left {
		return nil
	}
	return p.serf
}

func (p *Pool) tagsWithMeshID() map[string]string {
	p.mu.Lock()
	defer p.mu.Unlock()
	tags := map[string]string{meshTag: p.cfg.MeshID}
	maps.Copy(tags, p.tags)
	return tags
}
