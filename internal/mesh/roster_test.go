package mesh

import (
	"testing"

	"github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
)

func TestFoundingHostCountsAsAMemberWhileTheHostListIsEmpty(t *testing.T) {
	w := statetest.NewWorld(t)
	if own, other := whyNotEnrolled(w.State, "h1", "h1", ""), whyNotEnrolled(w.State, "h1", "h2", ""); own != "" || other == "" {
		t.Errorf("during the founding: the founder %q, another host %q", own, other)
	}
	if w.Enrol("h2"); whyNotEnrolled(w.State, "h1", "h1", "") == "" {
		t.Error("a host that is off the roster counts itself as a member")
	}
}
