//go:build linux

package agentcmd

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"slices"
	"time"

	"github.com/coreos/go-systemd/v22/daemon"

	"github.com/ganglion-mesh/ganglion/agent"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
)

// notifySystemd notifies systemd, if it started this process, when the agent is ready. It
// then feeds the watchdog while the agent makes progress, until ctx ends. It never sends
// STOPPING: the process lives on after leaving a mesh, and systemd would kill it half a
// minute later.
func notifySystemd(ctx context.Context, cfg agent.Config, ready <-chan struct{}) {
	select {
	case <-ctx.Done():
		return
	case <-ready:
	}

	sdNotify(cfg.Logger, daemon.SdNotifyReady)
	interval, err := daemon.SdWatchdogEnabled(false)
	if err != nil || interval == 0 {
		return
	}

	w := watchdog{
		socket: cmp.Or(cfg.Socket, client.DefaultSocket), threads: os.DirFS("/proc/self/task"),
		timeout: interval / 2,
	}
	feedWatchdog(ctx, cfg.Logger, interval, w.probe, func() { sdNotify(cfg.Logger, daemon.SdNotifyWatchdog) })
}

// feedWatchdog calls feed after each probe that passes, until ctx ends. systemd kills the agent if it is not fed for an
// interval. A probe that times out leaves little of that, so the next one follows soon.
func feedWatchdog(ctx context.Context, log *slog.Logger, interval time.Duration, probe func(context.Context) error, feed func()) {
	for pause := interval / 3; sleep.For(ctx, pause); {
		if err := probe(ctx); err != nil {
			log.Warn("no progress: the watchdog is not fed", "error", err)
			pause = interval / 40
			continue
		}
		feed()
		pause = interval / 3
	}
}

func sdNotify(log *slog.Logger, state string) {
	if _, err := daemon.SdNotify(false, state); err != nil {
		log.Warn("notify systemd", "state", state, "error", err)
	}
}

// watchdog is the liveness check behind systemd's watchdog. It tests that the agent's socket and its copy manager respond.
// Problems with the leader, network or disk do not fail the check, because a restart would not fix them. If the disk hangs,
// the running agent is even needed to cordon the host and divert its traffic.
type watchdog struct {
	socket  string
	threads fs.FS // this process's threads, laid out like /proc/self/task
	timeout time.Duration
}

func (w *watchdog) probe(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, w.timeout)
	defer cancel()
	localAgent := client.New(client.Config{Addr: "unix:" + w.socket})
	defer localAgent.Close()
	v, err := localAgent.Version(ctx)
	if err != nil {
		return err
	}

	if v.Mesh == "" { // without a mesh there are no copies to ask for
		return nil
	}
	if _, err := localAgent.Local().Apps(ctx, ""); err != nil && !anyThreadBlockedOnDisk(w.threads) {
		return fmt.Errorf("look at copies: %w", err)
	}
	return nil
}

// anyThreadBlockedOnDisk reports whether one of the threads is in uninterruptible sleep.
func anyThreadBlockedOnDisk(threads fs.FS) bool {
	all, _ := fs.ReadDir(threads, ".")
	return slices.ContainsFunc(all, func(thread fs.DirEntry) bool {
		stat, _ := fs.ReadFile(threads, thread.Name()+"/stat") // the thread may have ended
		return bytes.Contains(stat, []byte(") D "))
	})
}
