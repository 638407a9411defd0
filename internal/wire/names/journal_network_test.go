package names

import (
	"net/netip"
	"testing"
)

func TestNetworkRemovalReachesAllHosts(t *testing.T) {
	had := Table{Network: &Network{Range: netip.MustParsePrefix("10.198.0.0/16")}}
	same := NewJournal("a", had)
	at := same.Cursor()
	same.Set(Table{})
	next := NewJournal("b", Table{})
	next.Remember(had, at)
	for _, j := range []*Journal{same, next} {
		for _, patch := range []bool{false, true} {
			if got := had.Apply(j.ChangesFor(ChangesRequest{At: at, Patch: patch})); got.Network != nil {
				t.Errorf("journal %s, patch %v: the host keeps %v", j.Cursor().Journal, patch, got.Network)
			}
		}
	}
}
