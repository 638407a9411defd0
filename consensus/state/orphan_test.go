package state

import (
	"testing"

	"github.com/ganglion-mesh/ganglion/intent"
)

func TestOldestOrphanRecordsAreDroppedAtTheLimit(t *testing.T) {
	s := New()
	for i := range MaxOrphans + 7 {
		m := Orphan{App: "a", N: i % intent.MaxCopies, Host: "h" + string(rune('1'+i/intent.MaxCopies)), Index: uint64(i + 1)}
		s.orphans.add(m)
	}
	s.orphans.trimToLimit()
	left := s.Orphans()
	for _, m := range left {
		if m.Index <= 7 {
			t.Errorf("the oldest is kept: %+v", m)
		}
	}
	if len(left) != MaxOrphans {
		t.Errorf("%d are kept", len(left))
	}
}
