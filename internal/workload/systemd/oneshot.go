//go:build linux

package systemd

import (
	"context"

	"github.com/godbus/dbus/v5"

	"github.com/ganglion-mesh/ganglion/internal/lib/pid1"
)

// oneShotUnit runs a unit once; PID 1 keeps the unit loaded after its end, so that its exit can be read. It
// implements unitWatcher.
type oneShotUnit struct {
	bus         *bus
	name        string
	results     chan string   // receives the result of the start job
	ended       chan struct{} // signalled when the unit may have ended
	jobDoneHook func()        // called when a systemd job, normally the unit's start job, completes; must not block
}

func newOneShotUnit(b *bus, name string) *oneShotUnit {
	return &oneShotUnit{bus: b, name: name, results: make(chan string, 1), ended: make(chan struct{}, 1), jobDoneHook: func() {}}
}

// run starts the unit, waits for its end, and returns the result of the start job and the exit status. It reads the status
// from the unit, because D-Bus signals can be lost during a reload of PID 1.
func (o *oneShotUnit) run(ctx context.Context, props []property) (result string, svc serviceState, err error) {
	o.bus.watch(o.name, o)
	defer o.bus.unwatch(o.name)

	// Resend the request if the connection broke before the reply. The command cannot run twice: if the first request got
	// through, the unit still exists, even after exiting, and systemd answers UnitExists.
	for err = o.bus.submitTransientUnit(ctx, o.name, props); isConnectionLost(err) && ctx.Err() == nil; {
		err = o.bus.submitTransientUnit(ctx, o.name, props)
	}
	if err != nil && !isBusError(err, "UnitExists") {
		return "", svc, err
	}

	for {
		select {
		case <-o.ended:
		case <-ctx.Done():
			return "", svc, ctx.Err()
		case <-o.bus.closed:
			return "", svc, ErrClosed
		}
		all, err := o.bus.unitProperties(ctx, o.name, "")
		if err != nil {
			return "", svc, err
		}
		if u := unitStateOf(all); u.missing || u.isStoppedOrExited() {
			select {
			case result = <-o.results:
			default:
				result = "failed"
			}
			return result, serviceStateOf(all), nil
		}
	}
}

func (o *oneShotUnit) onPropertiesChanged(iface string, props map[string]dbus.Variant) {
	if iface == pid1.Unit && unitStateOf(props).isStoppedOrExited() {
		o.onUnitRemoved()
	}
}

func (o *oneShotUnit) onJobDone(result string) {
	o.jobDoneHook()
	select {
	case o.results <- result:
	default:
	}
}

func (o *oneShotUnit) onUnitRemoved() {
	select {
	case o.ended <- struct{}{}:
	default:
	}
}
