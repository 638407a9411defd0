//go:build linux

package agentcmd

import (
	"runtime/debug"
	"testing"
	"time"
)

func TestTimeOfTheBuildIsReadFromBuildInfo(t *testing.T) {
	at := time.Date(2027, 3, 1, 12, 0, 0, 0, time.UTC)
	with := func(when string) *debug.BuildInfo {
		return &debug.BuildInfo{Settings: []debug.BuildSetting{{Key: "vcs", Value: "git"}, {Key: "vcs.time", Value: when}}}
	}
	for _, c := range []struct {
		info *debug.BuildInfo
		ok   bool
		want time.Time
	}{
		{nil, false, minBuildTime}, {&debug.BuildInfo{}, true, minBuildTime},
		{with(at.Format(time.RFC3339)), true, at}, {with("yesterday"), true, minBuildTime}, {with("1970-01-01T00:00:00Z"), true, minBuildTime},
	} {
		if got := builtAt(c.info, c.ok); !got.Equal(c.want) {
			t.Errorf("%+v: built at %s, want %s", c.info, got, c.want)
		}
	}
}
