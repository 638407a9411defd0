package agent

import (
	"time"

	"github.com/ganglion-mesh/ganglion/workload/restic"
)

// resticEvery is how long the result of a look for restic is used.
const resticEvery = 30 * time.Second

// resticProbe notices whether restic is installed. The zero value is ready for one goroutine.
type resticProbe struct {
	found  bool
	looked time.Time
}

func (p *resticProbe) installed(now time.Time) bool {
	if p.looked.IsZero() || now.Sub(p.looked) >= resticEvery {
		p.found, p.looked = restic.Installed(), now
	}
	return p.found
}
