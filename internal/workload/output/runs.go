package output

import (
	"os"
	"path/filepath"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// Run describes the output of a copy from its first start through all restarts after it. For a job that is one run with
// its retries.
type Run struct {
	Version     string
	Starts      int
	Began       time.Time
	ProcessExit // exit status and exit time of the last attempt
	From, Until Cursor
}

// ProcessExit records how and when a copy's process exited. It is the zero value until an exit is recorded.
type ProcessExit struct {
	Exit  string // exit code, signal name, "stopped", "fenced" or "unknown"
	Ended time.Time
}

// Runs lists the runs of a copy, oldest first. The list is empty if the output was written under an older ganglion release,
// which did not record runs.
func (s *Store) Runs(id workload.CopyID) []Run {
	r := s.newReader(id, ReadOptions{}, nil)
	r.refresh()
	end, _ := streamEnds(r.order.streams, Cursor{})
	return groupStarts(r.order.runs, end)
}

// groupStarts groups process start records into runs. A run is an initial start plus all the restarts that follow it. A new
// run begins when the version changes or the start number is reset; for example, the numbers 1, 2, 3, 1, 2 make two runs.
func groupStarts(starts []startRecord, end Cursor) (runs []Run) {
	for i, st := range starts {
		if i == 0 || st.start <= starts[i-1].start || st.version != starts[i-1].version {
			if i > 0 {
				runs[len(runs)-1].Until = st.position
			}
			runs = append(runs, Run{Version: st.version, Began: st.timestamp, From: st.position, Until: end.maxPerStream(st.position)})
		}
		last := &runs[len(runs)-1]
		last.Starts, last.ProcessExit = max(st.start, 1), st.ProcessExit
	}
	return runs
}

// readStarts reads the file of starts in a copy's directory; nil if there is none.
func readStarts(dir string) []startRecord {
	b, _ := os.ReadFile(filepath.Join(dir, runsFile))
	return parseIndexLines(b)
}
