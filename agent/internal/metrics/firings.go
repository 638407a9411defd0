package metrics

import (
	"maps"
	"sync"
)

// The outcomes of a reflex, as indexes of outcomeNames.
const (
	outcomeOK = iota
	outcomeFailed
	outcomeObserved
	outcomeSuppressed
)

var outcomeNames = [...]string{"ok", "failed", "observed", "suppressed"}

type outcomeCounts [len(outcomeNames)]uint64

// firingCounts counts the outcomes of reflexes.
type firingCounts struct {
	mu     sync.Mutex
	counts map[Reflex]outcomeCounts
}

func (f *firingCounts) add(r Reflex, outcome int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	counts := f.counts[r]
	counts[outcome]++
	f.counts[r] = counts
}

// retainOnly forgets all reflexes but the given ones, and returns their counts. A reflex that never fired has zeros, so that
// Prometheus sees its first firing as an increase.
func (f *firingCounts) retainOnly(reflexes []Reflex) map[Reflex]outcomeCounts {
	kept := make(map[Reflex]outcomeCounts, len(reflexes))
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, r := range reflexes {
		kept[r] = f.counts[r]
	}
	f.counts = maps.Clone(kept)
	return kept
}
