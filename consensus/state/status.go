package state

import (
	"fmt"
	"strings"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// FormatCopyProblem formats a copy's name, host and problem as one line, for rollouts and statuses alike. The format of the
// line's beginning must not change: Rollout.Reason stores it, and is the state's only record of which copy failed.
func FormatCopyProblem(id, host, why string) string {
	if host == "" {
		return id + ": " + why
	}
	return fmt.Sprintf("%s on %s: %s", id, host, why)
}

// CopyOfProblem returns the copy of an app that a line of FormatCopyProblem is about.
func CopyOfProblem(app, line string) (key topology.CopyKey, ok bool) {
	key.App = app
	_, err := fmt.Sscanf(line, app+"/%d", &key.N)
	return key, err == nil
}

// MuchData is the size of STATE_DIR, in bytes, at which an app without volumes gets a warning
// that the data ends with its host.
const MuchData = 1_000_000

// DescribeAppsNotRolledBack formats the warning shown after one app was rolled back, while other apps that were deployed with it stay on
// their new versions.
func DescribeAppsNotRolledBack(apps []string) string {
	return "these apps of the same apply keep their new versions: " + strings.Join(apps, ", ")
}
