package cli

import (
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/integration/virtual"
)

func TestRecoverAfterLosingVoters(t *testing.T) {
	withShop(t, 3, func(t *testing.T, m *virtual.Mesh) {
		h2 := survivor{t, m.Host("h2")}
		h2.want("recover", 2, atOnce, "--lost", "--from")
		h2.want("recover --lost h1,h3 --yes", 1, atOnce, "host h1 answers", "nothing was changed")
		m.Host("h1").Crash()
		m.Host("h3").Crash()
		h2.want("recover --lost h1,10.0.0.3:7947 --yes", 1, time.Minute, "no answer from h3", "ganglion recover --lost h1,h3")
		h2.want("recover --lost h3,h1,", 2, afterTheWait, "Removed for good: h1, h3", "db/0 waits, because its data is on h1", "say --yes")
		h2.want("scale web 2", 1, afterTheWait, "no leader")
		h2.want("recover --lost h1 --lost h3 --yes", 0, afterTheWait, "Host h2 has the best log", "is recovered")
		h2.want("recover --lost h1,h3", 0, atOnce, "is recovered", "!Removed")
		m.AwaitReady(10*time.Second, "web", 3)
		h2.want("events --since 10m", 0, afterTheWait, "host.h1.removed", "mesh.era.changed")
	})
}
