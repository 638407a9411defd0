package state

import (
	"encoding/json"
	"fmt"
	"sync"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/radix"
)

// MaxDeclaredBytes is the limit of a mesh's declarations, as JSON and with all stored versions and releases. It keeps the mesh
// small enough for one request to restore it.
const MaxDeclaredBytes = 256 << 20

// declaredSize caches the size of an app's declaration and versions, because measuring all apps of a large mesh takes seconds.
type declaredSize struct {
	once  sync.Once
	bytes int
}

func jsonSize(values ...any) int {
	data, _ := json.Marshal(values) // declarations are plain data
	return len(data)
}

// declaredBytes returns the size that MaxDeclaredBytes limits.
func (s *State) declaredBytes() int {
	total := jsonSize(s.Reflexes(), s.Senses(), HostBlocksOf(s)) // the other kinds are few and small
	for e := range s.AppEntries() {
		e.size.once.Do(func() { e.size.bytes = jsonSize(e.Spec, e.Versions) })
		total += e.size.bytes
	}
	for p := range radix.Values(s.projects) {
		total += p.bytes()
	}
	return total
}

// CheckGrowth refuses a command that would take the declarations further beyond MaxDeclaredBytes. The leader calls it before it
// proposes the command. Apply must not: logs of earlier releases may exceed the limit.
func (s *State) CheckGrowth(c Command) *topology.Rejected { return s.checkGrowth(c, MaxDeclaredBytes) }

func (s *State) checkGrowth(c Command, limit int) *topology.Rejected {
	// A new value of a secret adds a version to each app that uses the secret.
	if c.PutIntents == nil && (c.PutSecret == nil || len(c.PutSecret.Apps) == 0) {
		return nil
	}
	next, _ := s.Apply(s.revision+1, c) // the commit reports a rejection
	if n := next.declaredBytes(); n > limit && n > s.declaredBytes() {
		return reject(topology.RejectLimit, "change declarations: with the stored versions of apps the mesh would have %d bytes of them, and the limit is %d MiB; "+
			"nothing was changed; delete apps, and keep large files in packages", n, limit>>20)
	}
	return nil
}

// CheckRestorable returns an error if the declarations are so far beyond MaxDeclaredBytes that a restore may refuse them.
// Earlier releases had no limit.
func (s *State) CheckRestorable() error {
	if n := s.declaredBytes(); n > MaxDeclaredBytes*3/2 {
		return fmt.Errorf("the mesh has %d MiB of declarations and stored versions, which may be too much to restore; delete apps until it has at most %d MiB",
			n>>20, MaxDeclaredBytes>>20)
	}
	return nil
}
