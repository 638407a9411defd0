package agent

import (
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
)

// earliestPlausibleTime is the lower bound of a plausible clock if Config.Built is not set.
var earliestPlausibleTime = time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC)

// buildClockSlack is how far ahead the clock of the build machine may have been.
const buildClockSlack = 24 * time.Hour

// checkClockAfterBuild refuses a clock that shows a time before the program was built. The certificates of a mesh created by such
// a clock would expire as soon as the clock is corrected.
func checkClockAfterBuild(now, built time.Time) error {
	built = built.Add(-buildClockSlack)
	if built.Before(earliestPlausibleTime) {
		built = earliestPlausibleTime
	}
	if !now.Before(built) {
		return nil
	}
	return api.Errorf(api.CodeRejected, "create mesh: the clock of this host shows %s, but this program was built after %s; "+
		"the certificates of the mesh would expire as soon as the clock is right: set the clock (timedatectl set-ntp true), then try again",
		now.UTC().Format(time.DateTime), built.UTC().Format(time.DateTime))
}
