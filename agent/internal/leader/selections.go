package leader

import (
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
)

// roleLastFilledByPort records when each app port last had a copy in the role that it routes to, such as a database's primary.
type roleLastFilledByPort map[appPort]time.Time

type appPort struct{ app, port string }

// maxSelections caps the size of a roleLastFilledByPort, because entries of deleted apps are never removed. A full map is
// cleared, and the next reports refill it.
const maxSelections = 1 << 14

func (p roleLastFilledByPort) recordFilledRoles(copies []peerapi.CopyReport, now time.Time) {
	for i := range copies {
		for _, port := range copies[i].Selected.Ports() {
			if len(p) >= maxSelections {
				clear(p)
			}
			app, _, _ := strings.Cut(copies[i].ID, "/")
			p[appPort{strings.Clone(clip.Text(app)), strings.Clone(clip.Text(port))}] = now
		}
	}
}

// LastSelected returns when an app's port last had a copy in the role that it routes to, such as a database's primary. If
// this leader has seen none, it returns when the leader began to wait for reports.
func (hr *HostReports) LastSelected(app, port string) time.Time {
	hr.mu.Lock()
	defer hr.mu.Unlock()
	if at, ok := hr.selected[appPort{app, port}]; ok {
		return at
	}
	return hr.waitingSince
}
