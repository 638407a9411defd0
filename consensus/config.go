package consensus

import (
	"errors"
	"fmt"
	"log/slog"
	"net"
	"time"

	"github.com/hashicorp/raft"

	"github.com/ganglion-mesh/ganglion/consensus/state"
)

// Limits and defaults of Config.
const (
	defaultHeartbeat  = 10 * time.Minute
	defaultStuck      = 10 * time.Second
	defaultStability  = 10 * time.Second
	defaultLowSpace   = 64 << 20
	defaultReserve    = 16 << 20
	maxTiming         = 10
	snapshotsRetained = 2
	trailingLogs      = 10240
	commitTimeout     = 2500 * time.Millisecond
	heartbeatInterval = 500 * time.Millisecond
	logCacheEntries   = 16 // log entries cached for resends to followers; few, because an entry may be large
	ioTimeout         = 10 * time.Second
	connectionsPooled = 3
)

// StreamLayer carries Raft between servers: the caller accepts and dials
// connections that are already authenticated as servers of the same mesh. The
// node closes it.
type StreamLayer interface {
	net.Listener
	// Dial connects to the server with an id at addr.
	Dial(serverID, addr string, timeout time.Duration) (net.Conn, error)
}

// Store holds the Raft log and Raft's few durable values. Tests supply their own; by default the node uses a file.
type Store interface {
	raft.LogStore
	raft.StableStore
	Close() error
}

// Config configures a Node. Dir and Addr are required, and one of Streams and Transport.
type Config struct {
	Dir       string         // directory for all files of this server; created if missing
	Addr      string         // host:port by which other servers reach this one
	Streams   StreamLayer    // accepts and dials the connections to other Raft servers
	Transport raft.Transport // in place of Streams, in tests
	Store     Store          // replaces the log file on disk, in tests
	Logger    *slog.Logger   // discards if nil

	// HostID is embedded in the id of a new server; see HostOf. It may be empty.
	HostID string

	// Watermark is the path of a file outside Dir that records how far the log has reached. A log that ends earlier is
	// treated as lost. If Watermark is empty, the node cannot detect that its log was replaced by an older copy.
	Watermark string

	// Resolve returns the current address of a server, if the caller knows a newer one than the Raft configuration has.
	// It may be nil. It is called from many goroutines and must not block.
	Resolve func(serverID string) (addr string, ok bool)

	// LowOn reports whether the disk of another server is known to be nearly full; see Status.LowSpace. It may be nil,
	// and must not block.
	LowOn func(serverID string) bool

	// Committed is called with the duration of each Apply that commits. May be nil; called from
	// many goroutines; must not block.
	Committed func(time.Duration)

	// Slowdown returns the factor by which this server extends its timeouts because it lacks CPU time. Call Node.RescaleTimeouts
	// when the factor changes. It may be nil, and must not block.
	Slowdown func() int

	// Release describes the commands that this server understands. The default is state.ThisRelease.
	Release state.SupportedFeatures

	Timing         int           // multiplies Raft's timeouts, 1 to 10; default 1, for a LAN
	HeartbeatEvery time.Duration // how often an idle leader commits a no-op to test its log; default 10 min
	StuckAfter     time.Duration // Run fails if the leader cannot commit a no-op entry within this time; default 10 s
	Stability      time.Duration // wait before a lost server is replaced or its replacement is trusted; default 10 s
	LowSpace       int64         // bytes free below which this server gives leadership away; default 64 MiB, negative: never
	Reserve        int64         // bytes held in a file that is deleted on a full disk; default 16 MiB, negative: none
}

func (c *Config) validate() error {
	if c.Release.Level == 0 {
		c.Release = state.ThisRelease()
	}

	var errs []error
	if c.Dir == "" {
		errs = append(errs, errors.New("dir is missing"))
	}
	if _, _, err := net.SplitHostPort(c.Addr); err != nil {
		errs = append(errs, fmt.Errorf("addr %q is not host:port", c.Addr))
	}
	if (c.Streams == nil) == (c.Transport == nil) {
		errs = append(errs, errors.New("exactly one of streams and transport is needed"))
	}
	if c.Timing < 0 || c.Timing > maxTiming {
		errs = append(errs, fmt.Errorf("timing %d is not between 1 and %d", c.Timing, maxTiming))
	}
	if c.HeartbeatEvery < 0 || c.StuckAfter < 0 || c.Stability < 0 {
		errs = append(errs, errors.New("a duration is negative"))
	}

	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("configure consensus: %w", err)
	}
	c.applyDefaults()
	return nil
}

func (c *Config) applyDefaults() {
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	if c.Slowdown == nil {
		c.Slowdown = func() int { return 1 }
	}
	if c.Timing == 0 {
		c.Timing = 1
	}
	if c.HeartbeatEvery == 0 {
		c.HeartbeatEvery = defaultHeartbeat
	}
	if c.StuckAfter == 0 {
		c.StuckAfter = defaultStuck
	}
	if c.Stability == 0 {
		c.Stability = defaultStability
	}
	if c.LowSpace == 0 {
		c.LowSpace = defaultLowSpace
	}
	if c.Reserve == 0 {
		c.Reserve = defaultReserve
	}
}

// heartbeatInterval returns the time between two heartbeats of the leader. It is half of the followers' heartbeat timeout,
// which leaves the other half as a margin for delays.
func (c *Config) heartbeatInterval() time.Duration {
	return heartbeatInterval * time.Duration(c.Timing)
}

// raftConfig returns the configuration for the Raft library. Pre-vote is on by default. A server that was removed keeps
// running, and reports the removal in Status.
func (c *Config) raftConfig(id string) *raft.Config {
	rc := raft.DefaultConfig()
	rc.LocalID = raft.ServerID(id)
	rc.HeartbeatTimeout, rc.ElectionTimeout = c.scaledRaftTimeouts(1, false)
	rc.LeaderLeaseTimeout = rc.HeartbeatTimeout // the leader's lease must outlast the pauses that delayHeartbeat adds
	// Use a long CommitTimeout to save CPU time. Raft sends an append to each follower at this interval even when idle, and
	// the default of 50 ms would dominate an idle leader's load. A lagging follower need not wait this long:
	// runCommitWatchdog commits a no-op entry, which makes Raft send an append at once.
	rc.CommitTimeout = commitTimeout
	rc.TrailingLogs = trailingLogs
	rc.ShutdownOnRemove = false
	rc.NoLegacyTelemetry = true
	rc.Logger = newRaftLogger(c.Logger)
	return rc
}
