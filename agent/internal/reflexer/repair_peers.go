package reflexer

import (
	"fmt"
	"hash/crc32"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

// A host names in a gossip tag the local repairs for which it has a target. Another host that is cut off still knows the
// tag, so it can tell at any time whether enough hosts could want the same repair to take turns.

const (
	// maxTaggedRepairs keeps the tag short, because all tags of a host share 512 bytes. A host with more rules sets
	// anyRepair instead. That, like a collision of two hashes, only makes other hosts listen before they act.
	maxTaggedRepairs = 10
	anyRepair        = "*"
)

// advertiseRepairs sets this host's tag to the given rules.
func (r *Runtime) advertiseRepairs(rules []string) {
	if r.cfg.SetTag != nil {
		r.cfg.SetTag(mesh.TagRepairs, repairsTag(rules))
	}
}

// repairsTag returns the value of mesh.TagRepairs for the given rules.
func repairsTag(rules []string) string {
	if len(rules) > maxTaggedRepairs {
		return anyRepair
	}
	hashes := make([]string, len(rules))
	for i, rule := range rules {
		hashes[i] = ruleHash(rule)
	}
	return strings.Join(hashes, ",")
}

func ruleHash(rule string) string {
	return fmt.Sprintf("%04x", uint16(crc32.ChecksumIEEE([]byte(rule))))
}

// hasFewHosts reports whether a rule has a target on too few hosts for turns. It counts this host, named self, as one of them.
func hasFewHosts(rule, self string, members []gossip.Member) bool {
	hosts, hash := 1, ruleHash(rule)
	for _, m := range members {
		tag := m.Tags[mesh.TagRepairs]
		if m.Name != self && m.Status != gossip.StatusLeft && (tag == anyRepair || slices.Contains(strings.Split(tag, ","), hash)) {
			hosts++
		}
	}
	return hosts < reflexes.MinHostsForTurns
}
