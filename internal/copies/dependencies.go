package copies

import (
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/internal/spec"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/netns"
)

// Services provides what a copy needs from service discovery: the addresses and readiness of other apps, and its own network
// settings. No method blocks.
type Services interface {
	// Addr returns the address of the app that a reference names, once this host provides that address.
	Addr(syntax.Reference) (netip.AddrPort, bool)
	// Fault returns the error, if any, that this host had in setting up service addresses.
	Fault() error
	// Up reports whether an app is ready, so that others may start after it.
	Up(app string) bool
	// Place returns the network settings for an app whose copies have their own network namespace, such as the subnet for
	// their addresses. If the settings are not available yet, the second result gives the reason.
	Place(app string, refers ...syntax.Reference) (at netns.Subnet, waits string)
	// Withdrawn returns how long a copy had been out of load balancing by the time its update to the given generation was
	// ordered.
	Withdrawn(id workload.CopyID, generation uint64) time.Duration
	// Changed returns a channel that is closed when the results of the other methods may have changed.
	Changed() <-chan struct{}
}

// emptyServiceDirectory is the Services of a host that knows no other apps.
type emptyServiceDirectory struct{}

func (emptyServiceDirectory) Addr(syntax.Reference) (netip.AddrPort, bool) {
	return netip.AddrPort{}, false
}
func (emptyServiceDirectory) Fault() error   { return nil }
func (emptyServiceDirectory) Up(string) bool { return false }
func (emptyServiceDirectory) Place(string, ...syntax.Reference) (netns.Subnet, string) {
	return netns.Subnet{}, "waits for a network"
}
func (emptyServiceDirectory) Withdrawn(workload.CopyID, uint64) time.Duration { return 0 }
func (emptyServiceDirectory) Changed() <-chan struct{}                        { return nil }

// dependencyWait delays a copy's start until the apps that it depends on are ready. Users list those apps under the key
// "after". Each generation of the copy waits at most once. Only the runner's goroutine uses it.
type dependencyWait struct {
	generation uint64
	since      time.Time
	readyApps  []string         // dependencies that have been ready at some time during the wait
	done       bool             // the wait has ended
	expired    <-chan time.Time // fires when the wait times out; nil while no wait is under way
}

// waitReason says which dependencies a copy is still waiting for, or returns "" if it may start. Only a first start waits.
// It records an event if the wait times out.
func (w *dependencyWait) waitReason(assigned copyAssignment, isFirstStart bool, services Services, out *eventOutbox) string {
	generation := assigned.target.Generation
	if len(assigned.app.After) == 0 {
		return ""
	}

	if w.generation != generation {
		*w = dependencyWait{generation: generation, since: time.Now()}
	}
	if w.done = w.done || !isFirstStart; w.done {
		return ""
	}

	var missing []string
	for _, app := range assigned.app.After {
		if slices.Contains(w.readyApps, app) {
			continue
		}
		if services.Up(app) {
			w.readyApps = append(w.readyApps, app)
		} else {
			missing = append(missing, app)
		}
	}

	limit, waited := spec.AfterLimit(assigned.app), time.Since(w.since)
	if w.done = len(missing) == 0 || waited >= limit.Std(); !w.done {
		w.expired = time.After(limit.Std() - waited)
		return "waits for " + strings.Join(missing, " and ") + " to be ready, for at most " + limit.String()
	}
	if len(missing) > 0 {
		out.recordEvent(workload.CopyEvent{Kind: workload.NoteAfterTimeout}, events.AppAfterTimeout{Apps: missing, WaitedMS: waited.Milliseconds()})
	}
	return ""
}
