package mesh

import (
	"context"
	"log/slog"
	"maps"
	"strconv"
	"sync"

	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
)

// The gossip tags by which a host advertises how it is reached.
const (
	TagHostID     = "id"   // the host's ID, created when it joins the mesh
	TagMesh       = "api"  // mesh port, host:port
	TagRaftID     = "raft" // id of the host's Raft server, while it runs one
	TagLeader     = "lead" // the Raft term; set only while the host is the leader
	TagRecoveries = "rec"  // number of quorum recoveries (state.RecoveryCountInLogIndex); set only by a leader, and if above 0
	TagNATS       = "nats" // client port of the host's embedded NATS server
	TagCluster    = "natsc"
	TagStream     = "js"    // present if the setting nats_stream is on
	TagHTTP       = "http"  // where metrics are served, host:port as it is bound
	TagLevel      = "level" // the mesh level that the agent supports; see state.Level
	TagVersion    = "v"     // the agent's version, for display only
	TagArch       = "ar"    // the host's architecture. A new leader needs it also for the hosts that are lost
	TagSecretKeys = "sk"    // digest that shows which of the mesh's keys for encrypting secrets this host holds
	TagNotified   = "ntf"   // set while the host has notified a webhook of a lost leader, but not yet of its return
	TagWorker     = "wk"    // present if the host is a worker; see IsWorker
	TagCordon     = "cor"   // a topology.Cordon, while the host is out of service
	TagRepairs    = "fix"   // hashes of the rules with local_repair that have a target on the host
	TagTried      = "try"   // always set: an agent of 0.6 probes the NATS ports of a host only if it is
)

// BitLowSpace is a flag in the health data that a host gossips. It means that the disk with the host's Raft log is nearly
// full.
const BitLowSpace = 1

// LevelOf returns the mesh level that a member's agent supports. Only the first release, of level 0, has no such tag.
func LevelOf(m gossip.Member) uint {
	level, _ := strconv.ParseUint(m.Tags[TagLevel], 10, 32)
	return uint(level)
}

// ByName indexes members by name.
func ByName(members []gossip.Member) map[string]gossip.Member {
	out := make(map[string]gossip.Member, len(members))
	for _, m := range members {
		out[m.Name] = m
	}
	return out
}

// Tags collects this host's gossip tags and publishes them from one goroutine. Setting tags can
// take seconds, and callers must not wait for it.
type Tags struct {
	mu    sync.Mutex
	tags  map[string]string
	dirty chan struct{}
}

// NewTags returns a Tags with the given initial values.
func NewTags(tags map[string]string) *Tags {
	return &Tags{tags: tags, dirty: make(chan struct{}, 1)}
}

// Set changes one tag; an empty value removes it.
func (t *Tags) Set(key, value string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.tags[key] == value {
		return
	}
	if value == "" {
		delete(t.tags, key)
	} else {
		t.tags[key] = value
	}
	wakeup.Send(t.dirty)
}

// Snapshot returns a copy of the tags.
func (t *Tags) Snapshot() map[string]string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return maps.Clone(t.tags)
}

// Run publishes changes of the tags to gossip until ctx ends.
func (t *Tags) Run(ctx context.Context, pool *gossip.Pool, log *slog.Logger) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-t.dirty:
			if err := pool.SetTags(t.Snapshot()); err != nil {
				log.Warn("set gossip tags", "error", err)
			}
		}
	}
}
