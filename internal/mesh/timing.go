package mesh

import (
	"time"

	"github.com/ganglion-mesh/ganglion/internal/lib/doubling"
)

const (
	// The report interval grows by heartbeatPerHost for each host, which limits a whole mesh to 100 reports a second. It is
	// capped at slowHeartbeat, because a longer one would delay the recovery from a lost host too much.
	heartbeatPerHost = 10 * time.Millisecond
	slowHeartbeat    = 30 * time.Second
	// MaxHeartbeat bounds the time between two reports, whatever a host or a leader asks for.
	MaxHeartbeat = time.Minute

	// These constants set the exponential back-off for failed requests to the leader. Both the first and the longest pause
	// grow with the number of hosts. For example, a few hosts retry every 300 ms, while 400 hosts back off from 400 ms to 10
	// s.
	retryFirst        = 300 * time.Millisecond
	retryFirstPerHost = time.Millisecond
	retryLastPerHost  = 25 * time.Millisecond
	maxRetry          = 20 * time.Second
)

// AdaptiveTiming sets how often this host does periodic work, and how long it waits for answers. Both times grow with the mesh, so
// that the leader's load stays bounded. They also grow with this host's slowdown, the factor by which it is overloaded.
type AdaptiveTiming struct {
	Hosts    func() int
	Slowdown func() int // returns the factor by which this host is overloaded, 1 if it is not; see overload.Meter
}

// ScaleByLoad lengthens an interval or timeout in proportion to how overloaded this host is. Under normal load it returns d.
func (t AdaptiveTiming) ScaleByLoad(d time.Duration) time.Duration {
	return d * time.Duration(t.Slowdown())
}

// ScaleByHostCount multiplies d by the number of hosts in the mesh, and lengthens the result further if this host is overloaded. Use
// it for the pause after work whose cost grows with the mesh.
func (t AdaptiveTiming) ScaleByHostCount(d time.Duration) time.Duration {
	return t.ScaleByLoad(d * time.Duration(t.Hosts()))
}

// Heartbeat returns the time between two reports of a host that has no change to report. It is ReportEvery in a mesh of
// up to 200 hosts.
func (t AdaptiveTiming) Heartbeat() time.Duration {
	return min(t.ScaleByLoad(min(max(ReportEvery, time.Duration(t.Hosts())*heartbeatPerHost), slowHeartbeat)), MaxHeartbeat)
}

// RetryDelay returns the mean pause before a retry, after the given number of consecutive failures.
func (t AdaptiveTiming) RetryDelay(failures int) time.Duration {
	first := max(t.ScaleByLoad(retryFirst), t.ScaleByHostCount(retryFirstPerHost))
	return doubling.Nth(failures-1, first, min(max(first, t.ScaleByHostCount(retryLastPerHost)), maxRetry))
}

// ExtraReportTimeout returns the time to add to a report's timeout, which grows with the mesh. The leader of a large mesh is sometimes
// slow to answer. Hosts that timed out would reconnect, and their TLS handshakes would slow it down further.
func (t AdaptiveTiming) ExtraReportTimeout() time.Duration {
	return min(time.Duration(t.Hosts())*retryLastPerHost, maxRetry)
}
