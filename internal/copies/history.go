package copies

import (
	"time"

	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// instanceHistory remembers details of a copy's earlier runs for status reports: how long it stayed ready, and its last
// output before a failure. Only the runner's goroutine uses it.
type instanceHistory struct {
	id   workload.CopyID
	read func(workload.CopyID) string // reads the copy's last line of output (Config.LastOutput); may be nil

	longestReady time.Duration // longest time that the copy has stayed ready; reset for each new generation
	generation   uint64

	lastLine  string // the line of output that explains lastFault
	lastFault fault
	lastStart int // the copy's count of starts when lastLine was read
}

// fault identifies one failure of a copy's program.
type fault struct {
	generation uint64
	number     int // workload.Status.Faults
}

// longestReadyPeriod returns the longest time that the copy has stayed ready since it was last redeployed. A period counts
// once it has ended, which is detected by comparing the previous status with the current one.
func (h *instanceHistory) longestReadyPeriod(previous, current workload.Status) time.Duration {
	if h.generation != current.Generation {
		h.longestReady, h.generation = 0, current.Generation
	}

	// A copy that is stopping is not ready, but keeps its ReadySince.
	ended := previous.Ready && (!current.Ready || !previous.ReadySince.Equal(current.ReadySince))
	if ended && previous.Generation == current.Generation {
		h.longestReady = max(h.longestReady, time.Since(previous.ReadySince))
	}
	return h.longestReady
}

// lastOutput returns the line of output that explains the copy's latest failure. It reads the line once for each failure,
// and at once, because the copy may be removed soon. If there was no output, it tries again once after each start.
func (h *instanceHistory) lastOutput(st workload.Status) string {
	switch latest := (fault{st.Generation, st.Faults}); {
	case !st.Failed && st.Lapse.After == 0 && (!st.WhyIsExit || st.Completed == st.Generation):
		h.lastLine, h.lastFault, h.lastStart = "", fault{}, 0
	case st.WhyIsStart, st.State == workload.StateFailed && !st.WhyIsExit:
		return "" // the program never started, so its output is unrelated
	case h.read == nil || st.Starts == 0:
	case h.lastFault != latest, h.lastLine == "" && h.lastStart != st.Starts:
		h.lastLine, h.lastFault, h.lastStart = h.read(h.id), latest, st.Starts
	}
	return h.lastLine
}
