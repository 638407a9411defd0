// Package gossip tracks the members of a mesh, their liveness and their vitals. It wraps
// serf, which alone decides membership, and carries vitals in the same pool. Gossip is
// evidence, never authority: any holder of the key can forge it.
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

	"github.com/ganglion-mesh/ganglion/internal/pause"
)

// eventBuffer only absorbs bursts: the channel is drained by a goroutine that takes no
// lock, so nothing can stall behind it.
const eventBuffer = 1024

// saveEvery is how often the peers are written at most, while many hosts come or go.
const saveEvery = time.Second

// Each refresh of the members costs this host work for every member. So after a refresh it waits
// refreshGap for each member, and maxRefreshGap at most.
const (
	refreshGap    = time.Millisecond
	maxRefreshGap = 2 * time.Second
)

// Pool is this host's membership in the mesh. Its methods can be called from any
// goroutine, before, during and after Run, and none of them waits on the network except
// Leave, Remove and SetTags.
type Pool struct {
	cfg       Config
	transport memberlist.NodeAwareTransport // of Run, once it runs
	lookup    resolver
	open      func(ip string) (memberlist.NodeAwareTransport, error)
	move      chan string // capacity 1: the address to advertise from now on
	table     *table
	trips     trips
	peers     peerFile
	dirty     chan struct{}  // capacity 1: serf's view may differ from ours
	moved     chan struct{}  // capacity 1: the saved peers may be out of date
	failures  failureTracker // used only by joinLoop

	leaving   sync.WaitGroup
	tries     sync.WaitGroup // port checks in progress
	tagsTurn  chan struct{}  // capacity 1: orders SetTags; held over the network, where a mutex would stop virtual time
	refreshMu sync.Mutex     // orders refresh; held while serf is read
	doubts    doubts         // guarded by refreshMu

	mu        sync.Mutex // guards the fields below; a leaf, never held over a call
	self      netip.AddrPort
	former    []netip.AddrPort // where others reached this host before
	earlier   []netip.AddrPort // the peers before the last start or move
	held      bool             // members stay as they are, see Move
	serf      *serf.Serf       // nil unless Run is running
	tags      map[string]string
	members   []Member            // replaced, never changed
	tagged    map[string][]Member // caches Tagged
	changed   chan struct{}
	left      bool
	joining   bool     // an attempt to join is under way
	unmet     []string // where others should be; nil once this host has joined them
	joinErr   error
	conflicts conflicts
	listed    []Member // by the host with which an exchange was refused last
}

// New checks the config and takes the port; it starts nothing. A Pool that is
// never run must be closed.
func New(cfg Config) (*Pool, error) {
	cfg, err := cfg.validate()
	if err != nil {
		return nil, fmt.Errorf("configure gossip: %w", err)
	}
	p := &Pool{
		cfg: cfg, transport: cfg.Transport, tags: cfg.Tags, move: make(chan string, 1),
		lookup: net.DefaultResolver.LookupNetIP, tagged: map[string][]Member{},
		dirty: make(chan struct{}, 1), moved: make(chan struct{}, 1), changed: make(chan struct{}),
		conflicts: conflicts{ch: make(chan error, 1)}, tagsTurn: make(chan struct{}, 1),
	}
	p.table = newTable(cfg.Name, p.wake)
	if cfg.Dir != "" {
		p.peers.path = filepath.Join(cfg.Dir, "gossip-peers.json")
	}
	p.open = func(ip string) (memberlist.NodeAwareTransport, error) {
		return listen(cfg.Bind, int(p.at().Port()), ip)
	}
	if p.transport == nil {
		if p.transport, err = listen(cfg.Bind, cfg.Port, cfg.Advertise); err != nil {
			return nil, err
		}
	}
	return p, p.locate()
}

// Close releases the port of a Pool that is not run.
func (p *Pool) Close() error { return p.transport.Shutdown() }

// Run takes part in the mesh until ctx ends, and returns nil then. It joins by the seeds,
// and by the hosts it knew before a restart, and never gives up. Returning is not a leave:
// to the others this host fails, and it may come back.
func (p *Pool) Run(ctx context.Context) error {
	known, err := p.peers.load()
	if err != nil {
		p.cfg.Logger.Warn("known peers not read", "err", err)
	}
	for {
		to, err := p.runSerf(ctx, known)
		if p.hasLeft() { // meanwhile: it would join again
			<-ctx.Done()
		}
		if err != nil || ctx.Err() != nil {
			return err
		}
		if err := p.relocate(to); err != nil {
			return fmt.Errorf("move gossip to %s: %w", to, err)
		}
		known = p.others()
	}
}

// runSerf takes part in the mesh at one address until ctx ends, or until this host is to
// be reached at another, which it returns.
func (p *Pool) runSerf(ctx context.Context, known []netip.AddrPort) (to string, err error) {
	if t, ok := p.transport.(*netTransport); ok {
		t.start()
	}
	events := make(chan serf.Event, eventBuffer)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	s, err := p.create(ctx, events)
	if err != nil {
		return "", errors.Join(fmt.Errorf("start gossip: %w", err), p.transport.Shutdown())
	}
	p.mu.Lock()
	p.serf, p.earlier = s, known
	if p.unmet = p.cfg.Seeds; known != nil { // they were joined before
		p.unmet = texts(known)
	}
	p.mu.Unlock()
	p.refresh()
	p.catchUpTags(s)

	drainCtx, stopDrain := context.WithCancel(context.Background())
	var work, drain sync.WaitGroup
	drain.Go(func() { drainEvents(drainCtx, events, p.dirty) })
	work.Go(func() { p.watch(ctx) })
	work.Go(func() { p.saveLoop(ctx) })
	work.Go(func() { p.joinLoop(ctx, known) })
	to, ended := p.await(ctx, s)
	cancel()

	p.mu.Lock()
	p.serf = nil
	p.mu.Unlock()
	p.leaving.Wait()   // serf panics if it is shut down in the middle of it
	err = s.Shutdown() // ends a join under way, so it comes before the wait
	work.Wait()
	p.tries.Wait()
	stopDrain() // last: until here serf may send
	drain.Wait()
	if err = errors.Join(ended, err); err != nil {
		return "", fmt.Errorf("run gossip: %w", err)
	}
	return to, nil
}

// await waits for the end of ctx or of serf, or for an address to move to. A host that
// has left does not move: it would join again.
func (p *Pool) await(ctx context.Context, s *serf.Serf) (to string, err error) {
	for {
		select {
		case <-ctx.Done():
			return "", nil
		case <-s.ShutdownCh():
			return "", errors.New("serf ended by itself")
		case to := <-p.move:
			if p.giveUpName(s) {
				return to, nil
			}
		}
	}
}

// catchUpTags gives serf the tags that were set while it was being created. They would
// otherwise be lost.
func (p *Pool) catchUpTags(s *serf.Serf) {
	p.tagsTurn <- struct{}{}
	defer func() { <-p.tagsTurn }()
	p.publishTags(s)
}

// publishTags gives serf the current tags. The caller holds tagsTurn. memberlist drops the update
// without an error if a refutation overtakes it, as after a restart, so the result is checked.
func (p *Pool) publishTags(s *serf.Serf) {
	const tries = 5
	tags := p.fullTags()
	for i := 0; i < tries && s.State() == serf.SerfAlive && !maps.Equal(s.LocalMember().Tags, tags); i++ {
		if err := s.SetTags(tags); err != nil {
			p.cfg.Logger.Debug("tags are slow to spread", "err", err)
		}
		p.refresh()
	}
}

// create starts serf. It runs in Run because serf starts goroutines at once.
func (p *Pool) create(ctx context.Context, events chan<- serf.Event) (*serf.Serf, error) {
	mc := p.cfg.memberlistConfig()
	seam := &seam{NodeAwareTransport: p.transport, slowdown: p.cfg.Slowdown, hosts: p.Size}
	// memberlist calls one of two hooks on the goroutine of each probe: a starved host rests there.
	rest := func() {
		if slowdown := p.cfg.Slowdown(); slowdown > 1 {
			pause.For(ctx, time.Duration(slowdown)*mc.ProbeInterval)
		}
	}
	mc.DisableTcpPingsForNode = func(string) bool { rest(); return false }
	seam.install = func() {
		d := &delegate{serf: mc.Delegate, table: p.table, log: p.cfg.Logger}
		mc.Delegate, mc.Ping, mc.Alive = d, pinger{d, &p.trips, rest}, newAdmitted(p.cfg.Name, mc.Alive)
	}
	mc.Transport = seam
	sc := serf.DefaultConfig()
	sc.NodeName = p.cfg.Name
	sc.Tags = p.fullTags()
	sc.EventCh = events
	sc.MemberlistConfig = mc
	sc.LogOutput, sc.Logger = nil, mc.Logger
	sc.EnableNameConflictResolution = false // it would shut down the loser, even one that runs copies
	sc.DisableCoordinates = true
	sc.ValidateNodeNames = true
	sc.ReconnectInterval = p.cfg.Timing.ReconnectInterval
	sc.BroadcastTimeout = 2 * time.Second
	sc.MinQueueDepth = 4096
	sc.EventBuffer, sc.QueryBuffer = 16, 16 // unused, yet shipped in every exchange
	sc.Merge = &admission{name: p.cfg.Name, mesh: p.cfg.MeshID, self: p.at(), former: p.formerAddrs(), until: time.Now().Add(formerFor), conflict: p.noteConflict, listed: p.noteListed}
	// No snapshot: peerFile finds the mesh again, the first exchange brings serf's
	// clock up to date, and its ticker of 500 ms would wake an idle host for nothing.
	s, err := serf.Create(sc)
	if err != nil {
		return nil, err
	}
	if !seam.installed {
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
	// Unconfirmed suspicion ends after 3, not 6, times the least: with few hosts
	// left to confirm, a death is still known in time.
	mc.RetransmitMult = urgentMult
	mc.SuspicionMaxTimeoutMult = 3
	mc.DeadNodeReclaimTime = 10 * time.Second // then a dead host may return elsewhere
	mc.HandoffQueueDepth = 4096
	mc.UDPBufferSize = packetRoom
	mc.EnableCompression = false // costs 80 kB of garbage a packet and adds no capacity
	mc.Logger = newLogBridge(c.Logger)
	mc.LogOutput = nil
	return mc
}

// drainEvents empties serf's event channel. Serf fills it under its locks, so this takes none:
// it only signals that something happened.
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

// watch refreshes the members after events. It also does so periodically, however many
// events arrive, because an event may have been dropped.
func (p *Pool) watch(ctx context.Context) {
	timer := time.NewTimer(SampleInterval)
	defer timer.Stop()
	for doubting := false; ; {
		var again <-chan time.Time
		if doubting {
			again = time.After(doubtFor)
		}
		select {
		case <-ctx.Done():
			return
		case <-p.dirty:
			doubting = p.refresh()
			pause.For(ctx, min(time.Duration(p.Size())*refreshGap, maxRefreshGap)*time.Duration(p.cfg.Slowdown()))
		case <-again:
			doubting = p.refresh()
		case <-timer.C:
			doubting = p.refresh()
			p.table.forget(time.Now())
			p.trips.forget(time.Now())
			notify(p.moved) // retry a failed save
			timer.Reset(pause.Tick(RefreshInterval(p.Size())))
		}
	}
}

// saveLoop saves the peers as soon as they are known. A host without seeds that is killed
// before the save stays alone until others find it.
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
		case <-p.moved:
			save()
			pause.For(ctx, saveEvery)
		}
	}
}

// refresh reads serf's view into ours. It reports whether a failure is still doubted.
func (p *Pool) refresh() (doubting bool) {
	p.refreshMu.Lock()
	defer p.refreshMu.Unlock()
	p.mu.Lock()
	s, before, held := p.serf, p.members, p.held
	p.mu.Unlock()
	if s == nil || held {
		return false
	}
	seen, now := s.Members(), time.Now()
	p.doubts = p.doubts.apply(before, seen, time.Duration(p.cfg.Slowdown()-1)*doubtFor, now)
	after, changed := reconcile(before, seen, now)
	if !changed {
		return len(p.doubts) > 0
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
	p.wake()
	notify(p.moved)
	return len(p.doubts) > 0
}

// wake wakes all callers that wait on Changed.
func (p *Pool) wake() {
	p.mu.Lock()
	close(p.changed)
	p.changed = make(chan struct{})
	p.mu.Unlock()
}

func (p *Pool) running() *serf.Serf {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.left {
		return nil
	}
	return p.serf
}

func (p *Pool) fullTags() map[string]string {
	p.mu.Lock()
	defer p.mu.Unlock()
	tags := map[string]string{meshTag: p.cfg.MeshID}
	maps.Copy(tags, p.tags)
	return tags
}
