package natsserver

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/internal/pause"
)

// The wait before a server is restarted because its JetStream has failed. It doubles, because each
// restart disconnects the subscribers.
const (
	replicaRetry    = 10 * time.Second
	replicaRetryMax = time.Hour
)

// ReplicaConfig makes a voter keep a replica of the stream.
type ReplicaConfig struct {
	Dir      string
	Bounds   events.StreamBounds
	DiskFull func() bool // reports whether the disk of Dir has no room
}

// replica decides whether a voter's server runs JetStream, and for which voters. A nil replica
// means that the stream is off. Only failure may be used outside of Slot.Run.
type replica struct {
	cfg     ReplicaConfig
	running *events.ReplicaConfig // of the present server; nil: it runs without JetStream
	failure atomic.Pointer[error] // why JetStream does not run; nil: it does, or may
	wait    time.Duration
	retryAt time.Time
}

func newReplica(cfg *ReplicaConfig) *replica {
	if cfg == nil {
		return nil
	}
	return &replica{cfg: *cfg}
}

// epochOf names a set of Raft servers. A voter that has lost its disk comes back with another id.
func epochOf(ids []string) string {
	sum := sha256.Sum256([]byte(strings.Join(slices.Sorted(slices.Values(ids)), "\n")))
	return hex.EncodeToString(sum[:8])
}

// configure adds the replica to the configuration of the next server, unless JetStream has to wait.
func (r *replica) configure(c *events.ServerConfig, voters []string) {
	if r == nil {
		return
	}
	if r.running = nil; r.cfg.DiskFull() {
		r.fail(events.ErrReplicaStopped)
	}
	if len(voters) == 0 || r.failure.Load() != nil && !r.mayRetry() {
		return
	}
	r.failure.Store(nil)
	r.running = &events.ReplicaConfig{Dir: r.cfg.Dir, Epoch: epochOf(voters), Voters: len(voters), Bounds: r.cfg.Bounds}
	if c.Replica = r.running; r.alone() {
		c.ClusterPort, c.Routes = 0, nil // JetStream in a cluster needs two servers
	}
}

// alone reports whether the present server cannot have routes.
func (r *replica) alone() bool { return r != nil && r.running != nil && r.running.Voters == 1 }

func (r *replica) mayRetry() bool { return !r.cfg.DiskFull() && !time.Now().Before(r.retryAt) }

// fail notes that JetStream does not run.
func (r *replica) fail(err error) {
	if r.failure.Swap(&err) != nil {
		return
	}
	if time.Since(r.retryAt) > replicaRetryMax {
		r.wait = 0 // it has worked for long
	}
	r.wait = pause.Doubled(r.wait, replicaRetry, replicaRetryMax)
	r.retryAt = time.Now().Add(r.wait)
}

// ended makes the next server run without JetStream if the last one has failed with it.
func (r *replica) ended(err error) {
	if r != nil && r.running != nil && err != nil {
		r.fail(fmt.Errorf("JetStream does not start on this voter: %w", err))
	}
}

// outdated reports whether a server has to be replaced for the stream's sake. It stops the server's
// JetStream on a full disk, whose last room Raft needs.
func (r *replica) outdated(srv *events.Server, voters []string) bool {
	switch {
	case r.running == nil:
		return r.mayRetry()
	case r.running.Epoch != epochOf(voters):
		return true
	case r.cfg.DiskFull() || errors.Is(srv.StreamErr(), events.ErrReplicaStopped):
		srv.StopReplica()
		r.fail(events.ErrReplicaStopped)
	}
	return r.failure.Load() != nil && r.mayRetry()
}

// replicaErr returns why the stream does not work on this voter; nil if it does, or if this host
// runs no server.
func (n *Slot) replicaErr() error {
	srv := n.cur.Load()
	if n.replica == nil || srv == nil {
		return nil
	}
	if failure := n.replica.failure.Load(); failure != nil {
		return *failure
	}
	return srv.StreamErr()
}
