package senses

import (
	"slices"
	"sync"

	"github.com/ganglion-mesh/ganglion/reflexes"
)

// namedTargets lists the links, disks or units that rules mention by exact name, as in "link:eth0". A sensor reports these
// even when they are missing, because a rule may be meant to detect that. It is safe for concurrent use.
type namedTargets struct {
	changed chan struct{} // signals a change of names

	mu    sync.Mutex
	names []string // the targets' names, sorted
}

func newNamedTargets() *namedTargets { return &namedTargets{changed: make(chan struct{}, 1)} }

// setReaders implements readerAware.
func (n *namedTargets) setReaders(readers []*reflexes.Rule, _ bool) {
	var names []string
	for _, r := range readers {
		if t, ok := r.Only(); ok {
			names = append(names, t.Name)
		}
	}
	slices.Sort(names)
	names = slices.Compact(names)
	n.mu.Lock()
	defer n.mu.Unlock()
	if slices.Equal(n.names, names) {
		return
	}
	n.names = names
	select {
	case n.changed <- struct{}{}:
	default:
	}
}

// currentNames returns the sorted names of the targets that rules refer to explicitly. The caller must not modify them.
func (n *namedTargets) currentNames() []string {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.names
}
