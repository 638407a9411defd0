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

// Services gives copies the addresses and the readiness of other apps, and their own place in the network. No method blocks.
type Services interface {
	// Addr returns the address of the app that a reference names, once this host provides that address.
	Addr(intent.Reference) (netip.AddrPort, bool)
	// Fault returns the error that keeps this host from providing all addresses, or nil.
	Fault() error
	// Up reports whether an app is ready, so that others may start after it.
	Up(app string) bool
	// Place returns the address block and device group for an app's copies that have their own network. If those are not
	// known yet, waits says why.
	Place(app string, refers ...intent.Reference) (at netns.Place, waits string)
	// Withdrawn returns how long a copy had already been out of load balancing when it was given this generation.
	Withdrawn(id workload.CopyID, generation uint64) time.Duration
	// Changed returns a channel that is closed when an answer may have changed.
	Changed() <-chan struct{}
}

// noServices is the Services of a host that knows no other apps.
type noServices struct{}

func (noServices) Addr(intent.Reference) (netip.AddrPort, bool) { return netip.AddrPort{}, false }
func (noServices) Fault() error                                 { return nil }
func (noServices) Up(string) bool                               { return false }
func (noServices) Place(string, ...intent.Reference) (netns.Place, string) {
	return netns.Place{}, "waits for a network"
}
func (noServices) Withdrawn(workload.CopyID, uint64) time.Duration { return 0 }
func (noServices) Changed() <-chan struct{}                        { return nil }

// dependencyWait tracks the wait of one generation for the apps in its after list. It belongs to the runner's goroutine.
type dependencyWait struct {
	generation uint64
	since      time.Time
	readyApps  []string         // dependencies that have been ready at some time during the wait
	done       bool             // the wait has ended
	expired    <-chan time.Time // fires when the wait times out; nil while no wait is under way
}

// waitReason returns why o must not start yet, or "". first is set if it would be a first start. It records an event if the
// wait times out.
func (w *dependencyWait) waitReason(o copyOrder, first bool, others Services, out *eventOutbox) string {
	generation := o.target.Generation
	if len(o.app.After) == 0 {
		return ""
	}

	if w.generation != generation {
		*w = dependencyWait{generation: generation, since: time.Now()}
	}
	if w.done = w.done || !first; w.done {
		return ""
	}

	var missing []string
	for _, app := range o.app.After {
		if slices.Contains(w.readyApps, app) {
			continue
		}
		if others.Up(app) {
			w.readyApps = append(w.readyApps, app)
		} else {
			missing = append(missing, app)
		}
	}

	limit, waited := o.app.AfterLimit(), time.Since(w.since)
	if w.done = len(missing) == 0 || waited >= limit.Std(); !w.done {
		w.expired = time.After(limit.Std() - waited)
		return "waits for " + strings.Join(missing, " and ") + " to be ready, for at most " + limit.String()
	}
	if len(missing) > 0 {
		out.record(workload.Note{Kind: workload.NoteAfterTimeout}, events.AppAfterTimeout{Apps: missing, WaitedMS: waited.Milliseconds()})
	}
	return ""
}
