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
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
)

// Bounds of the delay before a server is restarted because its JetStream has failed. The delay doubles, because each restart
// disconnects the subscribers.
const (
	replicaRetry    = 10 * time.Second
	replicaRetryMax = time.Hour
)

// ReplicaConfig makes a voter keep a replica of the JetStream event stream.
type ReplicaConfig struct {
	Dir      string
	Bounds   events.StreamBounds
	DiskFull func() bool // reports whether the disk of Dir has no free space
}

// jetStreamControl decides whether a voter's NATS server runs JetStream, and with which other voters. It is nil if the event
// stream is turned off. It belongs to the goroutine of Slot.Run; only its atomic field may be read elsewhere.
type jetStreamControl struct {
	cfg     ReplicaConfig
	running *events.ReplicaConfig // JetStream configuration of the current server; nil if it runs without JetStream
	failure atomic.Pointer[error] // why JetStream does not run; nil if it runs or may be started
	wait    time.Duration
	retryAt time.Time
}

func newJetStreamControl(cfg *ReplicaConfig) *jetStreamControl {
	if cfg == nil {
		return nil
	}
	return &jetStreamControl{cfg: *cfg}
}

// voterSetHash returns a short hash of the voters' Raft server IDs, which identifies one incarnation of the JetStream
// cluster. A voter that has lost its disk comes back with a new ID, so that changes the hash too.
func voterSetHash(ids []string) string {
	sum := sha256.Sum256([]byte(strings.Join(slices.Sorted(slices.Values(ids)), "\n")))
	return hex.EncodeToString(sum[:8])
}

// configure enables JetStream in the configuration of a NATS server that is about to start. It leaves JetStream off while
// the disk is full, or while backing off after a failure.
func (r *jetStreamControl) configure(c *events.ServerConfig, voters []string) {
	if r == nil {
		return
	}
	if r.running = nil; r.cfg.DiskFull() {
		r.recordFailure(events.ErrReplicaStopped)
	}
	if len(voters) == 0 || r.failure.Load() != nil && !r.mayRetry() {
		return
	}
	r.failure.Store(nil)
	r.running = &events.ReplicaConfig{Dir: r.cfg.Dir, Epoch: voterSetHash(voters), Voters: len(voters), Bounds: r.cfg.Bounds}
	if c.Replica = r.running; r.isOnlyVoter() {
		c.ClusterPort, c.Routes = 0, nil // JetStream in a cluster needs two servers
	}
}

// isOnlyVoter reports whether the current server runs JetStream as the only voter, and so has no cluster port.
func (r *jetStreamControl) isOnlyVoter() bool {
	return r != nil && r.running != nil && r.running.Voters == 1
}

func (r *jetStreamControl) mayRetry() bool { return !r.cfg.DiskFull() && !time.Now().Before(r.retryAt) }

// recordFailure records that JetStream does not run, and schedules the next attempt.
func (r *jetStreamControl) recordFailure(err error) {
	if r.failure.Swap(&err) != nil {
		return
	}
	if time.Since(r.retryAt) > replicaRetryMax {
		r.wait = 0 // JetStream has worked for a long time, so reset the backoff
	}
	r.wait = sleep.Doubled(r.wait, replicaRetry, replicaRetryMax)
	r.retryAt = time.Now().Add(r.wait)
}

// serverEnded records that the server has ended with err. After an error with JetStream on, the next server runs without it.
func (r *jetStreamControl) serverEnded(err error) {
	if r != nil && r.running != nil && err != nil {
		r.recordFailure(fmt.Errorf("JetStream does not start on this voter: %w", err))
	}
}

// needsRestart reports whether the NATS server must be restarted, either because the voters have changed or to give a failed
// JetStream another try. As a side effect, it stops JetStream if the disk is full, to leave the remaining space to Raft.
func (r *jetStreamControl) needsRestart(srv *events.Server, voters []string) bool {
	switch {
	case r.running == nil:
		return r.mayRetry()
	case r.running.Epoch != voterSetHash(voters):
		return true
	case r.cfg.DiskFull() || errors.Is(srv.StreamErr(), events.ErrReplicaStopped):
		srv.StopReplica()
		r.recordFailure(events.ErrReplicaStopped)
	}
	return r.failure.Load() != nil && r.mayRetry()
}

// replicaErr returns why the stream does not work on this voter; nil if it does, or if this host
// runs no server.
func (n *Slot) replicaErr() error {
	srv := n.server.Load()
	if n.replica == nil || srv == nil {
		return nil
	}
	if failure := n.replica.failure.Load(); failure != nil {
		return *failure
	}
	return srv.StreamErr()
}
