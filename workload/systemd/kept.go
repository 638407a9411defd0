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
	bus     *bus
	name    string
	results chan string   // receives the result of the start job
	ended   chan struct{} // signalled when the unit may have ended
	started func()        // called when a systemd job, normally the unit's start job, completes; must not block
}

func newOneShotUnit(b *bus, name string) *oneShotUnit {
	return &oneShotUnit{bus: b, name: name, results: make(chan string, 1), ended: make(chan struct{}, 1), started: func() {}}
}

// run starts the unit, waits for its end, and returns the result of the start job and the exit status. It reads the status
// from the unit, because D-Bus signals can be lost during a reload of PID 1.
func (k *oneShotUnit) run(ctx context.Context, props []property) (result string, svc serviceState, err error) {
	k.bus.watch(k.name, k)
	defer k.bus.unwatch(k.name)

	// Resend the request if the connection broke before the reply. The command cannot run twice: if the first request got
	// through, the unit still exists, even after exiting, and systemd answers UnitExists.
	for err = k.bus.submitTransientUnit(ctx, k.name, props); isConnectionLost(err) && ctx.Err() == nil; {
		err = k.bus.submitTransientUnit(ctx, k.name, props)
	}
	if err != nil && !isBusError(err, "UnitExists") {
		return "", svc, err
	}

	for {
		select {
		case <-k.ended:
		case <-ctx.Done():
			return "", svc, ctx.Err()
		case <-k.bus.closed:
			return "", svc, ErrClosed
		}
		all, err := k.bus.unitProperties(ctx, k.name, "")
		if err != nil {
			return "", svc, err
		}
		if u := unitStateOf(all); u.missing || u.ended() {
			select {
			case result = <-k.results:
			default:
				result = "failed"
			}
			return result, serviceStateOf(all), nil
		}
	}
}

func (k *oneShotUnit) onPropertiesChanged(iface string, props map[string]dbus.Variant) {
	if iface == pid1.Unit && unitStateOf(props).ended() {
		k.onUnitRemoved()
	}
}

func (k *oneShotUnit) onJobDone(result string) {
	k.started()
	select {
	case k.results <- result:
	default:
	}
}

func (k *oneShotUnit) onUnitRemoved() {
	select {
	case k.ended <- struct{}{}:
	default:
	}
}
