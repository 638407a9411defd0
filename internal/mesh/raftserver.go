package mesh

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/lib/doubling"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
)

// LocalRaftServer holds this host's Raft server, if it has one: most hosts of a large mesh do not. A server starts when the
// host founds a mesh or the leader asks for one, and stops once it has been removed from the quorum.
type LocalRaftServer struct {
	dir             string
	watermarkFile   string // records how far the Raft log has reached; see consensus.Config.Watermark
	supersededFile  string // file that receives the state of a Raft log before a recovery replaces that log
	host            string
	hostID          string
	addr            func() string                // returns this host's current advertised address
	streams         func() consensus.StreamLayer // returns a new stream layer; called once for each Raft server
	resolve         func(serverID string) (addr string, ok bool)
	hasLowDiskSpace func(serverID string) bool
	setWarning      func(text string) // sets the host warning that explains why the server is closed; "" clears it
	committed       func(time.Duration)
	slowdown        func() int
	release         state.SupportedFeatures
	log             *slog.Logger

	mu           sync.Mutex // serialises starting and stopping the Raft server
	runEnded     bool       // Run has ended
	closeErr     error      // why the server is closed; nil unless it has failed
	cur          atomic.Pointer[consensus.Node]
	toRun        chan *consensus.Node
	stopRequests chan raftStopRequest
	onChange     func()                        // called when a server starts or stops
	changed      atomic.Pointer[chan struct{}] // closed when a server starts or stops
}

// raftStopRequest asks Run to stop a server, and then to change its files.
type raftStopRequest struct {
	node   *consensus.Node
	then   func() error
	reopen bool       // open the server again afterwards
	reply  chan error // capacity 1; receives the result of the request
}

// The pause before a failed server is reopened doubles from reopenMin to reopenMax. It is reset once a server has run
// for steadyRun.
const (
	reopenMin = time.Second
	reopenMax = 16 * time.Second
	steadyRun = time.Minute
)

// RaftConfig configures a LocalRaftServer. Every field but Committed, Slowdown and Release is required.
type RaftConfig struct {
	Dir        string
	Watermark  string // file that records how far the Raft log has reached; see consensus.Config
	Superseded string // file that receives the state of a Raft log before a recovery replaces that log
	Self       *Self
	Pool       *gossip.Pool
	Port       *RaftPort
	Release    state.SupportedFeatures
	Notes      *HostWarnings
	Moved      func()              // called when a server starts or stops
	Committed  func(time.Duration) // called with the duration of each Raft commit; see consensus.Config
	Slowdown   func() int          // returns the factor by which this host is overloaded; see consensus.Config
	Logger     *slog.Logger
}

// NewLocalRaftServer returns an empty LocalRaftServer.
func NewLocalRaftServer(cfg RaftConfig) *LocalRaftServer {
	s := &LocalRaftServer{
		dir: cfg.Dir, watermarkFile: cfg.Watermark, supersededFile: cfg.Superseded, host: cfg.Self.Name,
		hostID: cfg.Self.ID(), addr: cfg.Self.Addr, streams: cfg.Port.NewStreamLayer, log: cfg.Logger, onChange: cfg.Moved,
		committed: cfg.Committed, slowdown: cfg.Slowdown, release: cfg.Release,
		resolve:         func(id string) (string, bool) { return raftServerAddr(cfg.Pool, id) },
		hasLowDiskSpace: func(id string) bool { return hasLowDiskSpace(cfg.Pool, id) },
		setWarning:      func(text string) { cfg.Notes.Set(troubles.HostFault, "raft", text) },
		toRun:           make(chan *consensus.Node, 1), stopRequests: make(chan raftStopRequest),
	}
	s.changed.Store(new(make(chan struct{})))
	return s
}

// Changed returns a channel that is closed when a server next starts or stops. Call it before Node.
func (s *LocalRaftServer) Changed() <-chan struct{} { return *s.changed.Load() }

// signalChange signals that a server has started or stopped.
func (s *LocalRaftServer) signalChange() {
	close(*s.changed.Swap(new(make(chan struct{}))))
	s.onChange()
}

// Node returns the Raft server of this host, nil if it has none.
func (s *LocalRaftServer) Node() *consensus.Node { return s.cur.Load() }

// Bootstrap founds a new quorum: it opens this host's Raft server as the first voter. A server that is already bootstrapped is
// only opened.
func (s *LocalRaftServer) Bootstrap() (*consensus.Node, error) {
	return s.openServer((*consensus.Node).Bootstrap)
}

// Open creates this host's Raft server if it has none. The Run loop then starts it. While a failed server is waiting to be
// reopened, Open returns an error, so that the leader picks another host.
func (s *LocalRaftServer) Open() error {
	if err := s.failure(); err != nil {
		return fmt.Errorf("open raft: the server is closed and opens again by itself: %w", err)
	}
	_, err := s.openServer(func(*consensus.Node) error { return nil })
	return err
}

func (s *LocalRaftServer) openServer(initialize func(*consensus.Node) error) (*consensus.Node, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if n := s.cur.Load(); n != nil {
		return n, nil
	}
	if s.runEnded {
		return nil, fmt.Errorf("open raft: %w", consensus.ErrStopped)
	}
	n, err := consensus.New(s.config())
	if err != nil {
		return nil, fmt.Errorf("open raft: %w", err)
	}
	if err := initialize(n); err != nil && !errors.Is(err, consensus.ErrBootstrapped) {
		return nil, errors.Join(fmt.Errorf("open raft: %w", err), n.Close())
	}
	s.cur.Store(n)
	s.toRun <- n
	return n, nil
}

func (s *LocalRaftServer) config() consensus.Config {
	return consensus.Config{
		Dir: s.dir, Watermark: s.watermarkFile, HostID: s.hostID, Addr: s.addr(), Streams: s.streams(), Resolve: s.resolve, LowOn: s.hasLowDiskSpace,
		Committed: s.committed, Slowdown: s.slowdown, Release: s.release, Logger: s.log,
	}
}

// UpdateAdvertisedAddr passes this host's new advertised address to its Raft server, if it has one.
func (s *LocalRaftServer) UpdateAdvertisedAddr() {
	s.mu.Lock() // wait for a server that is being opened, because it has read the old address
	defer s.mu.Unlock()
	if n := s.cur.Load(); n != nil {
		n.SetAddr(s.addr())
	}
}

// Reopen brings this host's Raft server back after an agent restart or a failure, if there is a Raft log on disk. An error
// is not fatal, because a host can run its copies without a Raft server. Run retries later.
func (s *LocalRaftServer) Reopen() {
	exists, err := consensus.HasServerData(s.dir)
	if exists {
		_, err = s.openServer(func(*consensus.Node) error { return nil })
	}
	s.setFailure(err)
}

// failure returns the error that closed the server, or nil once Run has reopened it.
func (s *LocalRaftServer) failure() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.closeErr
}

// setFailure records the error that closed the Raft server, and shows it as a warning on this host. A nil error clears both.
func (s *LocalRaftServer) setFailure(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closeErr = err
	if err == nil {
		s.setWarning("")
		return
	}
	s.cur.Store(nil)
	s.setWarning("its Raft server is closed, takes no part in decisions, and opens again by itself once this is over: " + err.Error())
}

// Run runs each server that is opened, until ctx ends. A failure, such as a full disk, stops only the server. Run
// reopens it after a growing pause and, if the disk was full, once there is free space.
func (s *LocalRaftServer) Run(ctx context.Context) error {
	wait := reopenMin
	for {
		var reopenTimer <-chan time.Time
		if s.failure() != nil {
			reopenTimer = time.After(wait)
		}
		finish := s.stopRequests
		// A server has been opened but not started yet. Leave stop requests to runServer, because they may be meant for that
		// server and would be rejected here.
		if len(s.toRun) > 0 {
			finish = nil
		}

		select {
		case <-ctx.Done():
			return s.close()
		case e := <-finish:
			e.reply <- cmp.Or(s.failure(), consensus.ErrStopped) // the server ended before the request arrived
		case <-reopenTimer:
			wait = doubling.Next(wait, reopenMin, reopenMax)
			if !errors.Is(s.failure(), syscall.ENOSPC) || consensus.HasFreeSpace(s.dir) {
				s.Reopen()
			}
		case n := <-s.toRun:
			began := time.Now()
			s.signalChange()
			reopen, err := s.runServer(ctx, n)
			if ctx.Err() != nil {
				return errors.Join(err, s.close())
			}

			s.setFailure(err)
			s.signalChange()
			if reopen {
				s.Reopen()
			}
			if time.Since(began) >= steadyRun {
				wait = reopenMin
			}
		}
	}
}

// close closes a server that was opened but never run, and prevents further servers from opening.
func (s *LocalRaftServer) close() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.runEnded = true
	select {
	case n := <-s.toRun:
		return n.Close()
	default:
		return nil
	}
}

// runServer runs n until ctx ends, n fails, or it is asked to end.
func (s *LocalRaftServer) runServer(ctx context.Context, n *consensus.Node) (reopen bool, err error) {
	nctx, cancel := context.WithCancel(ctx)
	defer cancel()
	done := make(chan error, 1)
	go func() { done <- n.Run(nctx) }()
	for {
		select {
		case err := <-done:
			return false, err
		case e := <-s.stopRequests:
			if e.node != n {
				e.reply <- consensus.ErrStopped
				continue
			}
			cancel()
			if err := <-done; err != nil {
				s.log.Warn("end raft server", "error", err)
			}
			s.mu.Lock()
			defer s.mu.Unlock()
			s.cur.Store(nil)
			e.reply <- e.then()
			return e.reopen, nil
		}
	}
}

// stopServer stops e.node, and calls e.then before another server can be opened.
func (s *LocalRaftServer) stopServer(ctx context.Context, e raftStopRequest) error {
	e.reply = make(chan error, 1)
	select {
	case s.stopRequests <- e:
		return <-e.reply
	case <-ctx.Done():
		return ctx.Err()
	}
}

// StopAndWipe stops this host's Raft server, if it has one, and wipes its log. The leader requests this, and passes its Raft term.
// The request is refused if the server is still in the quorum, or if that term is stale.
func (s *LocalRaftServer) StopAndWipe(ctx context.Context, leaderTerm uint64) error {
	n := s.Node()
	if n == nil {
		return nil
	}
	st := n.Status()
	if InQuorum(st) && st.LastContact < 10*time.Second {
		return errors.New("end raft server: it is still in the quorum")
	}
	if leaderTerm < st.Term {
		return fmt.Errorf("end raft server: asked by a leader of term %d, but term %d has begun", leaderTerm, st.Term)
	}
	return s.stopServer(ctx, raftStopRequest{node: n, then: func() error {
		s.log.Info("raft server ended: it is in no quorum; its log is wiped")
		return consensus.Wipe(s.dir)
	}})
}

// InQuorum reports whether a Raft server is a member of the Raft configuration that it knows, as a voter or not.
func InQuorum(st consensus.Status) bool {
	for _, p := range st.Peers {
		if p.ID == st.ID {
			return !st.Removed
		}
	}
	return false
}

// RaftServerIDOf returns the id of the Raft server that a member gossips. It returns "" if that id belongs to a host other
// than hostID.
func RaftServerIDOf(m gossip.Member, hostID string) string {
	id := m.Tags[TagRaftID]
	if host := consensus.HostOf(id); host != "" && host != hostID {
		return ""
	}
	return id
}

// raftServerAddr returns the gossiped address of a Raft server. Voters need it if they all return at new addresses: the Raft
// configuration has the old ones, and only a leader can change that. It finds no address for an id that two hosts claim.
func raftServerAddr(pool *gossip.Pool, id string) (addr string, ok bool) {
	for _, h := range pool.Tagged(TagRaftID) {
		if RaftServerIDOf(h, h.Tags[TagHostID]) != id {
			continue
		}
		if ok {
			return "", false
		}
		addr, ok = h.Tags[TagMesh], true
	}
	return addr, ok
}

// hasLowDiskSpace reports whether the host of a Raft server gossips that its disk is nearly full.
func hasLowDiskSpace(pool *gossip.Pool, id string) bool {
	return slices.ContainsFunc(pool.Tagged(TagRaftID), func(h gossip.Member) bool {
		v, _, ok := pool.Vitals(h.Name)
		return ok && h.Tags[TagRaftID] == id && v.Bits&BitLowSpace != 0
	})
}
