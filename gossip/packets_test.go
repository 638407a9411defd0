package gossip

import (
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/memberlist"
)

// tunnel fails the test for a packet that exceeds an MTU of 1280 with the headers of IPv6 and UDP.
type tunnel struct {
	memberlist.NodeAwareTransport
	t *testing.T
}

func (n tunnel) WriteToAddress(b []byte, to memberlist.Address) (time.Time, error) {
	if size := 48 + len(b); size > 1280 {
		n.t.Errorf("a packet has %d bytes", size)
	}
	return n.NodeAwareTransport.WriteToAddress(b, to)
}

func TestPacketsFitATunnel(t *testing.T) {
	inMesh(t, func(m *mesh) {
		var keepers []*keeper
		for _, cfg := range []Config{m.config(1), m.config(2, 1)} {
			cfg.MeshID, cfg.Transport = strings.Repeat("m", 64), tunnel{cfg.Transport, m.t}
			keepers = append(keepers, keepNotes(m.start(cfg)))
		}
		pass(10 * time.Second) // the exchanges of a join would carry the notes too
		longest := strings.Repeat("n", MaxSharedMessageSize)
		keepers[0].add([]byte(longest))
		m.within(time.Second, "the longest note arrives", func() bool { return keepers[1].knows(longest) })
		for size := range 200 { // enough to fill packets to the last byte
			keepers[0].add([]byte(longest[:size]))
		}
		pass(10 * time.Second)
	})
}
