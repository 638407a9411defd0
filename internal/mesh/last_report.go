package mesh

import (
	"time"

	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
)

// LastReport is the last report of a host, with its age. The report is unexported, so that each reader must choose between
// Current, which may have no answer, and LastKnown. The zero value is a host that has not reported.
type LastReport struct {
	report        peerapi.Report
	known         bool
	normalizedAge time.Duration

	// Age is the time since the report arrived, or since the leader began to wait for one.
	Age time.Duration
}

// NewLastReport wraps a host's report with its age. The normalized age is corrected for the host's report interval, and
// decides whether the report is still current.
func NewLastReport(r peerapi.Report, age, normalizedAge time.Duration) LastReport {
	return LastReport{report: r, known: true, normalizedAge: normalizedAge, Age: age}
}

// Current returns the report if it is recent enough to describe the host now. Otherwise it returns an empty one and false.
func (r LastReport) Current() (peerapi.Report, bool) {
	if !r.known || !IsReportRecent(r.normalizedAge) {
		return peerapi.Report{}, false
	}
	return r.report, true
}

// LastKnown returns the report whatever its age. Use it for facts that stay true while a host is silent, such as its
// address, its settings and the data on its disk. It does not prove that a copy is ready or that a trouble is resolved.
func (r LastReport) LastKnown() (peerapi.Report, bool) { return r.report, r.known }
