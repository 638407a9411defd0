//go:build linux

package agentcmd

import (
	"runtime/debug"
	"time"
)

// minBuildTime is the build time assumed for a binary that records none.
var minBuildTime = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)

// builtAt returns the time of the commit that the binary was built from, which the go
// command records.
func builtAt(info *debug.BuildInfo, ok bool) time.Time {
	if ok {
		for _, s := range info.Settings {
			if at, err := time.Parse(time.RFC3339, s.Value); s.Key == "vcs.time" && err == nil && at.After(minBuildTime) {
				return at
			}
		}
	}
	return minBuildTime
}
