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

// RunHook runs a user's command in a transient unit, where it sees the host instead of this process's sandbox. helper is the
// command line of hook.RunHelper, which is the unit's main process. RunHook may be called from any goroutine, and needs no Driver.
func RunHook(ctx context.Context, helper []string, description string, c hook.Command) hook.Result {
	return hook.Delegate(ctx, c, func(socket *os.File) error {
		props := []property{
			prop("Description", description),
			prop("ExecStart", []execStart{execStartFor(helper[0], helper, workload.Spec{})}),
			prop("StandardInputFileDescriptor", dbus.UnixFD(socket.Fd())),
			prop("StandardOutput", "null"), prop("StandardError", "null"),
			prop("DefaultDependencies", false),      // otherwise each start would queue jobs for the units of the boot
			prop("DelegateControllers", []string{}), // the helper makes a cgroup for the command
			prop("OOMPolicy", "continue"),           // the helper must survive, to report the kill
			prop("KillSignal", int32(syscall.SIGKILL)),
		}
		props = append(props, unitRetentionProps(false)...)
		if c.Quiet {
			props = append(props, prop("LogLevelMax", logLevelNotice))
		}
		if err := submitOnNewConnection(ctx, hookPrefix+nonce()+nonce()+unitSuffix, props); err != nil {
			return fmt.Errorf("start a unit for the command: %w", err)
		}
		return nil
	})
}

// submitOnNewConnection asks PID 1 to start a transient unit, and waits for PID 1 during a daemon-reexec. The connection is
// closed at once, because PID 1 sends every open connection the signals of all units.
func submitOnNewConnection(ctx context.Context, unit string, props []property) error {
	ctx, cancel := context.WithTimeout(ctx, pid1.CallTimeout)
	defer cancel()
	b := newBus(pid1.Socket, slog.New(slog.DiscardHandler))
	defer b.close()

	for {
		err := b.submitTransientUnit(ctx, unit, props)
		if err == nil || isBusError(err, "UnitExists") { // an earlier attempt has got through
			return nil
		}
		if _, refused := errors.AsType[dbus.Error](err); refused || !sleep.For(ctx, redialInterval) {
			return err
		}
	}
}
