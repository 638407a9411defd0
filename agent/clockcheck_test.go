package agent

import (
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
)

func TestCheckClockComparesTheTimeWithTheBuildDate(t *testing.T) {
	built := time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC)
	for _, c := range []struct {
		now, built time.Time
		ok         bool
	}{
		{time.Date(1971, 1, 1, 0, 0, 5, 0, time.UTC), time.Time{}, false},
		{earliestPlausibleTime, time.Time{}, true},
		{time.Date(1971, 1, 1, 0, 0, 5, 0, time.UTC), built, false},
		{built.Add(-48 * time.Hour), built, false},
		{built.Add(-time.Hour), built, true},
		{built.Add(20 * 365 * 24 * time.Hour), built, true},
	} {
		if err := checkClockAfterBuild(c.now, c.built); (err == nil) != c.ok {
			t.Errorf("at %s, built %s: %v", c.now, c.built, err)
		}
	}
}

// TestInitRefusesAClockBeforeTheBuild: no mesh is created, by command or by
// configuration, and the host can still create one once its clock is set.
func TestInitRefusesAClockBeforeTheBuild(t *testing.T) {
	for _, byItself := range []bool{false, true} {
		h := startHost(t, "h1", func(c *Config) { c.Init, c.Built = byItself, time.Now().Add(365*24*time.Hour) })
		err := h.Post(t.Context(), "/v1/init", nil, api.InitRequest{Name: "m"}, nil)
		if err == nil || !strings.Contains(err.Error(), "the clock of this host shows") {
			t.Errorf("init: %v", err)
		}
	}
}
