package leader

import (
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/clip"
)

// selections records when each port last had a selected copy.
type selections map[appPort]time.Time

type appPort struct{ app, port string }

// maxSelections bounds the records, which outlive their apps. The next heartbeats restore the current ones.
const maxSelections = 1 << 14

func (s selections) note(copies []api.CopyReport, now time.Time) {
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
	return o.since
}
