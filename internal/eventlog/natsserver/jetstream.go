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
	"github.com/ganglion-mesh/ganglion/internal/eventlog"
	"github.com/ganglion-mesh/ganglion/internal/lib/doubling"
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
// stream is turned off. It belongs to the goroutine of Manager.Run; only its atomic field may be read elsewhere.
type jetStreamControl struct {
	cfg     ReplicaConfig
	running *eventlog.ReplicaConfig // JetStream configuration of the current server; nil if it runs without JetStream
	failure atomic.Pointer[error]   // why JetStream does not run; nil if it runs or may be started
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
func (j *jetStreamControl) configure(c *eventlog.ServerConfig, voters []string) {
	if j == nil {
		return
	}
	if j.running = nil; j.cfg.DiskFull() {
		j.recordFailure(eventlog.ErrReplicaStopped)
	}
	if len(voters) == 0 || j.failure.Load() != nil && !j.mayRetry() {
		return
	}
	j.failure.Store(nil)
	j.running = &eventlog.ReplicaConfig{Dir: j.cfg.Dir, Epoch: voterSetHash(voters), Voters: len(voters), Bounds: j.cfg.Bounds}
	if c.Replica = j.running; j.isOnlyVoter() {
		c.ClusterPort, c.Routes = 0, nil // JetStream in a cluster needs two servers
	}
}

// isOnlyVoter reports whether the current server runs JetStream as the only voter, and so has no cluster port.
func (j *jetStreamControl) isOnlyVoter() bool {
	return j != nil && j.running != nil && j.running.Voters == 1
}

func (j *jetStreamControl) mayRetry() bool { return !j.cfg.DiskFull() && !time.Now().Before(j.retryAt) }

// recordFailure records that JetStream does not run, and schedules the next attempt.
func (j *jetStreamControl) recordFailure(err error) {
	if j.failure.Swap(&err) != nil {
		return
	}
	if time.Since(j.retryAt) > replicaRetryMax {
		j.wait = 0 // JetStream has worked for a long time, so reset the backoff
	}
	j.wait = doubling.Next(j.wait, replicaRetry, replicaRetryMax)
	j.retryAt = time.Now().Add(j.wait)
}

// serverEnded records that the server has ended with err. After an error with JetStream on, the next server runs without it.
func (j *jetStreamControl) serverEnded(err error) {
	if j != nil && j.running != nil && err != nil {
		j.recordFailure(fmt.Errorf("JetStream does not start on this voter: %w", err))
	}
}

// needsRestart reports whether the NATS server must be restarted, either because the voters have changed or to give a failed
// JetStream another try. As a side effect, it stops JetStream if the disk is full, to leave the remaining space to Raft.
func (j *jetStreamControl) needsRestart(srv *eventlog.Server, voters []string) bool {
	switch {
	case j.running == nil:
		return j.mayRetry()
	case j.running.Epoch != voterSetHash(voters):
		return true
	case j.cfg.DiskFull() || errors.Is(srv.StreamErr(), eventlog.ErrReplicaStopped):
		srv.StopReplica()
		j.recordFailure(eventlog.ErrReplicaStopped)
	}
	return j.failure.Load() != nil && j.mayRetry()
}

// jetStreamErr returns why the stream does not work on this voter; nil if it does, or if this host
// runs no server.
func (mgr *Manager) jetStreamErr() error {
	srv := mgr.server.Load()
	if mgr.jetStream == nil || srv == nil {
		return nil
	}
	if failure := mgr.jetStream.failure.Load(); failure != nil {
		return *failure
	}
	return srv.StreamErr()
}
