//go:build linux

package systemd

import (
	"context"

	"github.com/godbus/dbus/v5"

	"github.com/ganglion-mesh/ganglion/internal/pid1"
)

// runKept runs a unit that PID 1 keeps after its end. It returns the result of the start job
// and the exit. The exit is read from the unit, because a reload of PID 1 can swallow signals.
func (b *bus) runKept(ctx context.Context, unit string, props []property) (result string, svc service, err error) {
	w := &keptWatch{results: make(chan string, 1), ended: make(chan struct{}, 1)}
	b.watch(unit, w)
	defer b.unwatch(unit)
	// A kept unit cannot run twice, so a request whose answer was lost is repeated.
	for err = b.submit(ctx, unit, props); isLost(err) && ctx.Err() == nil; {
		err = b.submit(ctx, unit, props)
	}
	if err != nil && !isBusError(err, "UnitExists") {
		return "", svc, err
	}
	for {
		select {
		case <-w.ended:
		case <-ctx.Done():
			return "", svc, ctx.Err()
		case <-b.closed:
			return "", svc, ErrClosed
		}
		all, err := b.getAll(ctx, unit, "")
		if err != nil {
			return "", svc, err
		}
		if u := unitStateOf(all); u.missing || u.ended() {
			select {
			case result = <-w.results:
			default:
				result = "failed"
			}
			return result, serviceOf(all), nil
		}
	}
}

// keptWatch passes on the result of a unit's start job, and each sign of the unit's end.
type keptWatch struct {
	results chan string
	ended   chan struct{}
}

func (w *keptWatch) properties(iface string, props map[string]dbus.Variant) {
	if iface == pid1.Unit && unitStateOf(props).ended() {
		w.removed()
	}
}

func (w *keptWatch) jobDone(result string) {
	select {
	case w.results <- result:
	default:
	}
}

func (w *keptWatch) removed() {
	select {
	case w.ended <- struct{}{}:
	default:
	}
}
