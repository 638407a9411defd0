//go:build linux

package systemd

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"syscall"
	"time"

	"github.com/godbus/dbus/v5"

	"github.com/ganglion-mesh/ganglion/internal/lib/pid1"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/hook"
)

const (
	// logLevelNotice is the syslog level just above that of PID 1's messages about the start and the end of a unit.
	logLevelNotice int32 = 5
	// redialInterval is the pause between attempts to reach a PID 1 that is executing itself again.
	redialInterval = 50 * time.Millisecond
)

// NewHookRunner returns a runner whose helper is a transient unit, where users' commands see the host instead of this
// process's sandbox. helper is the command line of hook.RunHelper. quiet keeps the starts and ends of the unit out of the
// journal; a host without cgroups for commands has one for each command. The runner needs no Driver.
func NewHookRunner(helper []string, description string, quiet bool) *hook.Runner {
	return hook.NewRunner(func(ctx context.Context, socket *os.File) (kill func(), err error) {
		unit := hookPrefix + nonce() + nonce() + unitSuffix
		props := append(unitRetentionProps(false),
			prop("Description", description),
			prop("ExecStart", []execStart{execStartFor(helper[0], helper, workload.Spec{})}),
			prop("StandardInputFileDescriptor", dbus.UnixFD(socket.Fd())),
			prop("StandardOutput", "null"), prop("StandardError", "null"),
			prop("DefaultDependencies", false),            // otherwise each start would queue jobs for the units of the boot
			prop("DelegateControllers", []string{"pids"}), // the helper makes a cgroup for each command
			prop("OOMPolicy", "continue"),                 // the helper must survive, to report the kill
			prop("KillSignal", int32(syscall.SIGKILL)),
		)
		if quiet {
			props = append(props, prop("LogLevelMax", logLevelNotice))
		}

		err = callOnNewConnection(ctx, func(ctx context.Context, b *bus) error { return b.submitTransientUnit(ctx, unit, props) })
		if err != nil && !isBusError(err, "UnitExists") { // if it exists, an earlier attempt has got through
			return nil, fmt.Errorf("start a unit for the command: %w", err)
		}
		return func() {
			// If this fails, the helper still ends when it finds its sockets closed.
			_ = callOnNewConnection(context.Background(), func(ctx context.Context, b *bus) error { return b.stopUnit(ctx, unit) })
		}, nil
	})
}

// callOnNewConnection repeats a call until PID 1 answers it, as after a daemon-reexec. The connection is closed at once,
// because PID 1 sends every open connection the signals of all units.
func callOnNewConnection(ctx context.Context, call func(context.Context, *bus) error) error {
	ctx, cancel := context.WithTimeout(ctx, pid1.CallTimeout)
	defer cancel()
	b := newBus(pid1.Socket, slog.New(slog.DiscardHandler))
	defer b.close()

	for {
		err := call(ctx, b)
		if _, refused := errors.AsType[dbus.Error](err); err == nil || refused || !sleep.For(ctx, redialInterval) {
			return err
		}
	}
}
