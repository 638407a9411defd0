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
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/health"
)

// RaftSlot holds this host's Raft server, if it has one: most hosts of a large mesh do not. A
// server appears when the host founds a mesh or the leader asks for one, and goes when it has
// been removed from the quorum.
type RaftSlot struct {
	dir        string
	mark       string // see consensus.Config.Watermark
	superseded string // see RaftConfig
	host       string
	hostID     string
	addr       func() string                // the current advertised address
	streams    func() consensus.StreamLayer // a fresh one for each server
	resolve    func(serverID string) (addr string, ok bool)
	lowOn      func(serverID string) bool
	note       func(text string) // shows why the server is closed; empty clears the note
	committed  func(time.Duration)
	slowdown   func() int
	log        *slog.Logger

	mu     sync.Mutex // serialises starting and ending
	over   bool       // Run has ended
	down   error      // why the server is closed; nil unless it has failed
	cur    atomic.Pointer[consensus.Node]
	begin  chan *consensus.Node
	finish chan ending
	onMove func()                        // called when a server appears or goes
	moved  atomic.Pointer[chan struct{}] // closed when a server appears or goes
}

// ending asks Run to end a server, and then to change its files.
type ending struct {
	node   *consensus.Node
	then   func() error
	reopen bool       // open the server again afterwards
	reply  chan error // cap 1
}

// The pause before a failed server is opened again doubles from reopenMin to
// reopenMax. It begins anew after a server that ran for steadyRun.
const (
	reopenMin = time.Second
	reopenMax = 16 * time.Second
	steadyRun = time.Minute
)

// RaftConfig configures a RaftSlot. Every field but Committed and Slowdown is required.
type RaftConfig struct {
	Dir        string
	Watermark  string // see consensus.Config
	Superseded string // the file for the state of a log that a recovery replaces
	Self       *Self
	Pool       *gossip.Pool
	Port       *RaftPort
	Notes      *Notes
	Moved      func()              // called when a server appears or goes
	Committed  func(time.Duration) // see consensus.Config
	Slowdown   func() int          // see consensus.Config
	Logger     *slog.Logger
}

// NewRaftSlot returns an empty RaftSlot.
func NewRaftSlot(cfg RaftConfig) *RaftSlot {
	s := &RaftSlot{
		dir: cfg.Dir, mark: cfg.Watermark, superseded: cfg.Superseded, host: cfg.Self.Name, hostID: cfg.Self.ID(), addr: cfg.Self.Addr, streams: cfg.Port.Next, log: cfg.Logger, onMove: cfg.Moved,
		committed: cfg.Committed, slowdown: cfg.Slowdown,
		resolve: func(id string) (string, bool) { return serverAddr(cfg.Pool, id) },
		lowOn:   func(id string) bool { return lowOn(cfg.Pool, id) },
		note:    func(text string) { cfg.Notes.Set(health.HostFault, "raft", text) },
		begin:   make(chan *consensus.Node, 1), finish: make(chan ending),
	}
	s.moved.Store(new(make(chan struct{})))
	return s
}

// Changed returns a channel that is closed when a server next appears or goes. Call it before Node.
func (s *RaftSlot) Changed() <-chan struct{} { return *s.moved.Load() }

// announce signals that a server has appeared or gone.
func (s *RaftSlot) announce() {
	close(*s.moved.Swap(new(make(chan struct{}))))
	s.onMove()
}

// Node returns the Raft server of this host, nil if it has none.
func (s *RaftSlot) Node() *consensus.Node { return s.cur.Load() }

// Found opens this host's Raft server as the first of a new quorum. A server that is already
// bootstrapped is only opened.
func (s *RaftSlot) Found() (*consensus.Node, error) {
	return s.prepare((*consensus.Node).Bootstrap)
}

// Open creates this host's Raft server if it has none; Run runs it. For a failed server, which
// Run reopens, Open returns an error so that the leader asks another host.
func (s *RaftSlot) Open() error {
	if err := s.failed(); err != nil {
		return fmt.Errorf("open raft: the server is closed and opens again by itself: %w", err)
	}
	_, err := s.prepare(func(*consensus.Node) error { return nil })
	return err
}

func (s *RaftSlot) prepare(first func(*consensus.Node) error) (*consensus.Node, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if n := s.cur.Load(); n != nil {
		return n, nil
	}
	if s.over {
		return nil, fmt.Errorf("open raft: %w", consensus.ErrStopped)
	}
	n, err := consensus.New(s.config())
	if err != nil {
		return nil, fmt.Errorf("open raft: %w", err)
	}
	if err := first(n); err != nil && !errors.Is(err, consensus.ErrBootstrapped) {
		return nil, errors.Join(fmt.Errorf("open raft: %w", err), n.Close())
	}
	s.cur.Store(n)
	s.begin <- n
	return n, nil
}

func (s *RaftSlot) config() consensus.Config {
	return consensus.Config{
		Dir: s.dir, Watermark: s.mark, HostID: s.hostID, Addr: s.addr(), Streams: s.streams(), Resolve: s.resolve, LowOn: s.lowOn,
		Committed: s.committed, Slowdown: s.slowdown, Logger: s.log,
	}
}

// Readdress gives the server, if there is one, this host's new address.
func (s *RaftSlot) Readdress() {
	s.mu.Lock() // a server that is being opened has the old address
	defer s.mu.Unlock()
	if n := s.cur.Load(); n != nil {
		n.SetAddr(s.addr())
	}
}

// Reopen opens the server if its log exists. If that fails, Run retries: a host can run its
// copies without a Raft server.
func (s *RaftSlot) Reopen() {
	exists, err := consensus.Exists(s.dir)
	if exists {
		_, err = s.prepare(func(*consensus.Node) error { return nil })
	}
	s.fail(err)
}

// failed returns the error that closed the server, until Run reopens it.
func (s *RaftSlot) failed() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.down
}

// fail records the error that closed the server; nil clears it.
func (s *RaftSlot) fail(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.down = err
	if err == nil {
		s.note("")
		return
	}
	s.cur.Store(nil)
	s.note("its Raft server is closed, takes no part in decisions, and opens again by itself once this is over: " + err.Error())
}

// Run runs each server that is opened, until ctx ends. A failure, as on a full disk, ends only
// the server. Run reopens it after a growing pause and, if the disk was full, once there is
// room.
func (s *RaftSlot) Run(ctx context.Context) error {
	wait := reopenMin
	for {
		var again <-chan time.Time
		if s.failed() != nil {
			again = time.After(wait)
		}
		finish := s.finish
		if len(s.begin) > 0 { // the request may be for that server
			finish = nil
		}
		select {
		case <-ctx.Done():
			return s.close()
		case e := <-finish:
			e.reply <- cmp.Or(s.failed(), consensus.ErrStopped) // the server ended before the request arrived
		case <-again:
			wait = min(2*wait, reopenMax)
			if !errors.Is(s.failed(), syscall.ENOSPC) || consensus.HasRoom(s.dir) {
				s.Reopen()
			}
		case n := <-s.begin:
			began := time.Now()
			s.announce()
			reopen, err := s.runOne(ctx, n)
			if ctx.Err() != nil {
				return errors.Join(err, s.close())
			}
			s.fail(err)
			s.announce()
			if reopen {
				s.Reopen()
			}
			if time.Since(began) >= steadyRun {
				wait = reopenMin
			}
		}
	}
}

// close closes a server that was opened and never run, and lets no other open.
func (s *RaftSlot) close() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.over = true
	select {
	case n := <-s.begin:
		return n.Close()
	default:
		return nil
	}
}

// runOne runs n until ctx ends, n fails, or it is asked to end.
func (s *RaftSlot) runOne(ctx context.Context, n *consensus.Node) (reopen bool, err error) {
	nctx, cancel := context.WithCancel(ctx)
	defer cancel()
	done := make(chan error, 1)
	go func() { done <- n.Run(nctx) }()
	for {
		select {
		case err := <-done:
			return false, err
		case e := <-s.finish:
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

// end ends e.node, and calls e.then before another server can be opened.
func (s *RaftSlot) end(ctx context.Context, e ending) error {
	e.reply = make(chan error, 1)
	select {
	case s.finish <- e:
		return <-e.reply
	case <-ctx.Done():
		return ctx.Err()
	}
}

// End ends this host's Raft server, if it has one, and wipes its log, on the order of the
// leader of term. It refuses while the server counts in a quorum. It also refuses a leader of
// an older term, which knows no more than the server.
func (s *RaftSlot) End(ctx context.Context, term uint64) error {
	n := s.Node()
	if n == nil {
		return nil
	}
	st := n.Status()
	if InQuorum(st) && st.LastContact < 10*time.Second {
		return errors.New("end raft server: it is still in the quorum")
	}
	if term < st.Term {
		return fmt.Errorf("end raft server: asked by a leader of term %d, but term %d has begun", term, st.Term)
	}
	return s.end(ctx, ending{node: n, then: func() error {
		s.log.Info("raft server ended: it is in no quorum; its log is wiped")
		return consensus.Wipe(s.dir)
	}})
}

// InQuorum reports whether a server counts in the quorum it knows of.
func InQuorum(st consensus.Status) bool {
	for _, p := range st.Peers {
		if p.ID == st.ID {
			return !st.Removed
		}
	}
	return false
}

// ServerOf returns the id of the Raft server that a member gossips. It is empty if the id belongs
// to another host than that with hostID.
func ServerOf(m gossip.Member, hostID string) string {
	id := m.Tags[TagRaftID]
	if host := consensus.HostOf(id); host != "" && host != hostID {
		return ""
	}
	return id
}

// serverAddr returns the gossiped address of a Raft server. Voters that all return at new
// addresses need it: the Raft configuration names the old ones, and only a leader can change
// that. An id that two hosts claim has no address.
func serverAddr(pool *gossip.Pool, id string) (addr string, ok bool) {
	for _, h := range pool.Tagged(TagRaftID) {
		if ServerOf(h, h.Tags[TagHostID]) != id {
			continue
		}
		if ok {
			return "", false
		}
		addr, ok = h.Tags[TagMesh], true
	}
	return addr, ok
}

// lowOn reports whether the host of a Raft server gossips that its disk is nearly full.
func lowOn(pool *gossip.Pool, id string) bool {
	return slices.ContainsFunc(pool.Tagged(TagRaftID), func(h gossip.Member) bool {
		v, _, ok := pool.Vitals(h.Name)
		return ok && h.Tags[TagRaftID] == id && v.Bits&BitLowSpace != 0
	})
}
