package leader

import (
	"testing"

	"github.com/ganglion-mesh/ganglion/consensus"
)

func TestVoterIDsAreLoggedAsHostNames(t *testing.T) {
	candidates := []consensus.Candidate{{ID: "a", Host: "h1"}, {Host: "h2"}, {ID: "c", Host: "h3"}}
	if got := hostsOf([]string{"c", "gone"}, candidates); got != "h3,gone" {
		t.Errorf("got %s", got)
	}
}
