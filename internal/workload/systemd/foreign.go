//go:build linux

package systemd

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"syscall"

	"github.com/godbus/dbus/v5"
	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/lib/pid1"
)

// RestartUnit restarts a unit that is not a copy, or starts it, even if PID 1 has
// given up on it. It returns once the unit counts as started or the start has
// failed. It may be called from any goroutine, and needs no Driver.
func RestartUnit(ctx context.Context, unit string) error {
	return withPID1Connection(ctx, "restart", unit, func(p unitConn) error {
		// Reset the failed state first, because PID 1 refuses to start a unit that has hit its start limit. An error is
		// harmless: the next call reports a missing unit.
		_ = p.call(ctx, "ResetFailedUnit", unit).Err
		return p.runJob(ctx, "RestartUnit", unit)
	})
}

// StopUnit stops a unit that is not a copy, by the unit's own stop rule, and
// returns once it is down. A stopped unit is left as it is. Others may start the
// unit again.
func StopUnit(ctx context.Context, unit string) error {
	return withPID1Connection(ctx, "stop", unit, func(p unitConn) error { return p.runJob(ctx, "StopUnit", unit) })
}

// SignalUnit sends a signal to the main process of a service that is not a copy.
// It fails if there is no main process.
func SignalUnit(ctx context.Context, unit string, sig syscall.Signal) error {
	return withPID1Connection(ctx, "send "+unix.SignalName(sig)+" to", unit, func(p unitConn) error {
		return p.call(ctx, "KillUnit", unit, "main", int32(sig)).Err
	})
}

// ActiveInvocation returns systemd's ID of the current run of a unit, or "" if the unit is not active or does not exist.
func ActiveInvocation(ctx context.Context, unit string) (id string, err error) {
	err = withPID1Connection(ctx, "read the state of", unit, func(p unitConn) error {
		var path dbus.ObjectPath
		if err := p.call(ctx, "LoadUnit", unit).Store(&path); err != nil {
			return err
		}
		ctx, cancel := context.WithTimeout(ctx, pid1.CallTimeout)
		defer cancel()
		object := p.Object(pid1.Name, path)

		var state string
		err := object.CallWithContext(ctx, pid1.Properties+"Get", 0, pid1.Unit, "ActiveState").Store(&state)
		if err != nil || !slices.Contains([]string{"active", "reloading", "refreshing"}, state) {
			return err
		}
		var invocation []byte
		err = object.CallWithContext(ctx, pid1.Properties+"Get", 0, pid1.Unit, "InvocationID").Store(&invocation)
		id = hex.EncodeToString(invocation)
		return err
	})
	return id, err
}

// unitConn is a connection to PID 1 for one operation on one unit.
type unitConn struct{ pid1.Conn }

func withPID1Connection(ctx context.Context, verb, unit string, do func(unitConn) error) error {
	conn, err := pid1.Dial(context.WithoutCancel(ctx), pid1.Socket)
	if err == nil {
		err = do(unitConn{conn})
		conn.Close()
	}
	if err != nil {
		return fmt.Errorf("%s unit %s: %w", verb, unit, err)
	}
	return nil
}

func (c unitConn) call(ctx context.Context, method string, args ...any) *dbus.Call {
	ctx, cancel := context.WithTimeout(ctx, pid1.CallTimeout)
	defer cancel()
	return c.Object(pid1.Name, pid1.Manager).CallWithContext(ctx, pid1.OfManager+method, 0, args...)
}

// runJob asks PID 1 for a job on a unit, and waits for the job's end.
func (c unitConn) runJob(ctx context.Context, method, unit string) error {
	var job dbus.ObjectPath
	if err := c.call(ctx, method, unit, "replace").Store(&job); err != nil {
		return err
	}
	for {
		select {
		case s, ok := <-c.Signals:
			if !ok {
				return errDropped
			}
			if result, ours := jobResult(s, job); ours && result != "done" {
				return fmt.Errorf("systemd says %q; see journalctl -u %s", result, unit)
			} else if ours {
				return nil
			}
		case <-c.Context().Done():
			return errDropped
		case <-ctx.Done():
			return fmt.Errorf("the systemd job has not finished: %w", ctx.Err())
		}
	}
}

// errDropped means that PID 1 dropped the connection before it reported the result of a job.
var errDropped = errors.New("PID 1 has dropped the connection: the result of the job is unknown")

// jobResult returns the result of job if s is the signal of its end.
func jobResult(s *dbus.Signal, job dbus.ObjectPath) (result string, ours bool) {
	if s.Name != pid1.OfManager+"JobRemoved" || len(s.Body) < 4 || s.Body[1] != job {
		return "", false
	}
	result, ours = s.Body[3].(string)
	return result, ours
}
