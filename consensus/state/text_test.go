package state_test

import (
	"strings"
	"testing"
	"time"

	. "github.com/ganglion-mesh/ganglion/consensus/state"
	. "github.com/ganglion-mesh/ganglion/consensus/topology"
)

// Any failure text from a host can be committed, in any script.
func TestAnyFailureTextCanBeEncoded(t *testing.T) {
	for shift := range 4 {
		reason := strings.Repeat("a", shift) + strings.Repeat("ж", 300) + strings.Repeat("日", 300) + "\xff"
		for _, s := range []string{reason, reason[:100], reason[len(reason)-9:]} {
			c := Command{SetRollout: &SetRollout{App: "web", Rollout: Rollout{Reason: Clip(s)}}}
			if _, err := EncodeCommand(c); err != nil {
				t.Errorf("%d: %v", shift, err)
			}
		}
	}
}

func TestAgesAreFormattedForHumans(t *testing.T) {
	for d, want := range map[time.Duration]string{
		0: "just now", -time.Hour: "just now", time.Second: "1 second ago",
		3 * time.Minute: "3 minutes ago", 49 * time.Hour: "2 days ago",
	} {
		if got := Ago(d); got != want {
			t.Errorf("%s: %q, want %q", d, got, want)
		}
	}
}
