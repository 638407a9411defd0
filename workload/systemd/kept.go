//go:build linux

package systemd

import (
	"context"

	"github.com/godbus/dbus/v5"

	"github.com/ganglion-mesh/ganglion/internal/pid1"
)

// keptUnit is a unit that runs once, and that PID 1 keeps after its end. It is its own watcher.
type keptUnit struct {
	bus     *bus
	name    string
	results chan string   // of the start job
	ended   chan struct{} // the unit may have ended
	started func()        // called at the end of each job; it must not block
}

func newKeptUnit(b *bus, name string) *keptUnit {
	return &keptUnit{bus: b, name: name, results: make(chan string, 1), ended: make(chan struct{}, 1), started: func() {}}
}

// run returns the result of the start job and the exit. It reads the exit from the unit, because
// a reload of PID 1 can swallow signals.
func (k *keptUnit) run(ctx context.Context, props []property) (result string, svc service, err error) {
	k.bus.watch(k.name, k)
	defer k.bus.unwatch(k.name)
	// A kept unit cannot run twice, so a request whose answer was lost is repeated.
	for err = k.bus.submit(ctx, k.name, props); isLost(err) && ctx.Err() == nil; {
		err = k.bus.submit(ctx, k.name, props)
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
		all, err := k.bus.getAll(ctx, k.name, "")
		if err != nil {
			return "", svc, err
		}
		if u := unitStateOf(all); u.missing || u.ended() {
			select {
			case result = <-k.results:
			default:
				result = "failed"
			}
			return result, serviceOf(all), nil
		}
	}
}

func (k *keptUnit) properties(iface string, props map[string]dbus.Variant) {
	if iface == pid1.Unit && unitStateOf(props).ended() {
		k.removed()
	}
}

func (k *keptUnit) jobDone(result string) {
	k.started()
	select {
	case k.results <- result:
	default:
	}
}

func (k *keptUnit) removed() {
	select {
	case k.ended <- struct{}{}:
	default:
	}
}
