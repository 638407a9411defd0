package state_test

import (
	"strings"
	"testing"

	. "github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
)

func TestParseRebalance(t *testing.T) {
	for text, want := range map[string]Rebalance{
		"off": {}, "on": DefaultRebalance(), "10/10m": tenIn10m, "1/1h30m": {1, 90 * intent.Minute}, "1000/24h": {1000, 24 * intent.Hour},
	} {
		got, err := ParseRebalance(text)
		if back, err2 := ParseRebalance(got.String()); err != nil || err2 != nil || got != want || back != want {
			t.Errorf("%s: %v %v, %v %v", text, got, err, back, err2)
		}
	}
	for _, text := range []string{"", "yes", "10", "0/10m", "-1/10m", "1001/10m", "1/0s", "1/25h", "1/x", "x/1m", "1/1m/1", "99999999999999999999/1m"} {
		if r, err := ParseRebalance(text); err == nil || !strings.Contains(err.Error(), "10/10m") {
			t.Errorf("%q: %v, %v", text, r, err)
		}
	}
}
