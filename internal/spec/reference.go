package spec

import (
	"cmp"

	"github.com/ganglion-mesh/ganglion/intent"
)

// defaultAfterTimeout is how long a copy waits for the apps in After at most.
const defaultAfterTimeout = intent.Minute

// AfterLimit returns how long a copy waits for the apps in After. The default leaves the copy
// at least half of Update.Deadline to become ready.
func AfterLimit(a intent.App) intent.Duration {
	return cmp.Or(a.AfterTimeout, min(defaultAfterTimeout, a.WithDefaults().Update.Deadline/2))
}
