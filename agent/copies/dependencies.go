package copies

import (
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/workload"
	"github.com/ganglion-mesh/ganglion/workload/netns"
)

// Services answers the questions of copies about other apps. No method blocks.
type Services interface {
	// Addr returns the address for a reference, once this host provides it.
	Addr(intent.Reference) (netip.AddrPort, bool)
	// Fault returns the error that keeps this host from providing all addresses, or nil.
	Fault() error
	// Up reports whether an app is ready, so that others may start after it.
	Up(app string) bool
	// Place returns where an app's copies with their own network get their addresses, or else what
	// they wait for.
	Place(app string, refers ...intent.Reference) (at netns.Place, waits string)
	// Withdrawn returns for how long a copy had got no new connections when it was given a generation.
	Withdrawn(id workload.CopyID, generation uint64) time.Duration
	// Changed returns a channel that is closed when an answer may have changed.
	Changed() <-chan struct{}
}

// noServices is a host that knows no other apps.
type noServices struct{}

func (noServices) Addr(intent.Reference) (netip.AddrPort, bool) { return netip.AddrPort{}, false }
func (noServices) Fault() error                                 { return nil }
func (noServices) Up(string) bool                               { return false }
func (noServices) Place(string, ...intent.Reference) (netns.Place, string) {
	return netns.Place{}, "waits for a network"
}
func (noServices) Withdrawn(workload.CopyID, uint64) time.Duration { return 0 }
func (noServices) Changed() <-chan struct{}                        { return nil }

// startOrder tracks the wait of one generation for the apps in its after list. It belongs to the
// runner's goroutine.
type startOrder struct {
	generation uint64
	since      time.Time
	up         []string         // apps that have been ready since
	over       bool             // the wait has ended
	expired    <-chan time.Time // fires at the limit; nil: no wait is under way
}

// waits returns why o must not start yet, or "". first is set if it would be a first start. It
// records an event if the wait ends at its limit.
func (w *startOrder) waits(o order, first bool, others Services, out *outbox) string {
	generation := o.target.Generation
	if len(o.app.After) == 0 {
		return ""
	}
	if w.generation != generation {
		*w = startOrder{generation: generation, since: time.Now()}
	}
	if w.over = w.over || !first; w.over {
		return ""
	}
	var missing []string
	for _, app := range o.app.After {
		if slices.Contains(w.up, app) {
			continue
		}
		if others.Up(app) {
			w.up = append(w.up, app)
		} else {
			missing = append(missing, app)
		}
	}
	limit, waited := o.app.AfterLimit(), time.Since(w.since)
	if w.over = len(missing) == 0 || waited >= limit.Std(); !w.over {
		w.expired = time.After(limit.Std() - waited)
		return "waits for " + strings.Join(missing, " and ") + " to be ready, for at most " + limit.String()
	}
	if len(missing) > 0 {
		out.record(workload.Note{Kind: workload.NoteAfterTimeout}, events.AppAfterTimeout{Apps: missing, WaitedMS: waited.Milliseconds()})
	}
	return ""
}
