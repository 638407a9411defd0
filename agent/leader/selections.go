package leader

import (
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
)

// lastSelectedByPort records, for each port of an app, when it last had a selected copy: one that passes the port's role check
// and so gets its connections.
type lastSelectedByPort map[appPort]time.Time

type appPort struct{ app, port string }

// maxSelections limits the entries of a lastSelectedByPort map, which outlive their apps. A full map is cleared; the next
// reports restore the current entries.
const maxSelections = 1 << 14

func (s lastSelectedByPort) note(copies []api.CopyReport, now time.Time) {
	for i := range copies {
		for _, port := range copies[i].Selected.Ports() {
			if len(s) >= maxSelections {
				clear(s)
			}
			app, _, _ := strings.Cut(copies[i].ID, "/")
			s[appPort{strings.Clone(clip.Text(app)), strings.Clone(clip.Text(port))}] = now
		}
	}
}

// LastSelected returns when a port last had a selected copy, or else when this leader began to wait for reports.
func (o *HostReports) LastSelected(app, port string) time.Time {
	o.mu.Lock()
	defer o.mu.Unlock()
	if at, ok := o.selected[appPort{app, port}]; ok {
		return at
	}
	return o.waitingSince
}
