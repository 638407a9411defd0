package mesh

import (
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
)

// Reported is the last report of a host with its age. The report is private, so that each reader has to
// choose between the host's present state, which may be unknown, and the last known one. The zero
// value is a host that has not reported.
type Reported struct {
	report  api.Report
	known   bool
	silence time.Duration

	// Age is the time since the report arrived, or since the leader began to wait for one.
	Age time.Duration
}

// NewReported returns a report that arrived age ago. silence is that age as Silence scales it.
func NewReported(r api.Report, age, silence time.Duration) Reported {
	return Reported{report: r, known: true, silence: silence, Age: age}
}

// Current returns the report if it describes the host now, and else an empty one.
func (r Reported) Current() (api.Report, bool) {
	if !r.known || !Reports(r.silence) {
		return api.Report{}, false
	}
	return r.report, true
}

// LastKnown returns the report whatever its age. It is for facts that outlast a silence, such as the
// host's address, its settings and the data on its disk. It proves nothing ready or resolved.
func (r Reported) LastKnown() (api.Report, bool) { return r.report, r.known }
