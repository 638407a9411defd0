//go:build linux

package agentcmd

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/coreos/go-systemd/v22/daemon"

	"github.com/ganglion-mesh/ganglion/agent"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/internal/durable"
	"github.com/ganglion-mesh/ganglion/internal/pause"
)

// probeFile is written and flushed in data_dir at the start, and whenever the agent waits for a disk.
const probeFile = "watchdog"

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
	notify(cfg.Logger, daemon.SdNotifyReady)
	interval, err := daemon.SdWatchdogEnabled(false)
	if err != nil || interval == 0 {
		return
	}
	w := watchdog{
		socket: cmp.Or(cfg.Socket, client.DefaultSocket), dir: cmp.Or(cfg.DataDir, "/var/lib/ganglion"),
		timeout: interval / 2,
	}
	for pause.For(ctx, interval/3) {
		if err := w.probe(ctx); err != nil {
			cfg.Logger.Warn("no progress: the watchdog is not fed", "error", err)
			continue
		}
		notify(cfg.Logger, daemon.SdNotifyWatchdog)
	}
}

func notify(log *slog.Logger, state string) {
	if _, err := daemon.SdNotify(false, state); err != nil {
		log.Warn("notify systemd", "state", state, "error", err)
	}
}

// watchdog checks that the agent makes progress: its socket answers, its copy manager
// answers, and a disk that it waits for takes a write. A hung disk hangs the probe, so that systemd's
// watchdog is not fed. The leader and the network are not checked, because a restart would
// not repair them.
type watchdog struct {
	socket, dir string
	timeout     time.Duration
	proved      bool // the last write was answered
}

func (w *watchdog) probe(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, w.timeout)
	defer cancel()
	own := client.New(client.Config{Addr: "unix:" + w.socket})
	defer own.Close()
	v, err := own.Version(ctx)
	if err != nil {
		return err
	}
	if v.Mesh != "" { // without one there are no copies to ask for
		if _, err := own.Local().Apps(ctx, ""); err != nil {
			return fmt.Errorf("look at copies: %w", err)
		}
	}
	if !w.proved || waitsForDisk(os.DirFS("/proc/self/task")) {
		err = w.probeDisk()
		w.proved = err == nil
	}
	return err
}

// waitsForDisk reports whether one of the threads is in uninterruptible sleep. An idle agent
// records its vitals each minute, so it meets a hung disk by then.
func waitsForDisk(threads fs.FS) bool {
	all, _ := fs.ReadDir(threads, ".")
	return len(all) == 0 || slices.ContainsFunc(all, func(thread fs.DirEntry) bool {
		stat, _ := fs.ReadFile(threads, thread.Name()+"/stat") // the thread may have ended
		return bytes.Contains(stat, []byte(") D "))
	})
}

// probeDisk fails if the disk does not answer. A refused write counts as an answer,
// because a restart of the agent would not help.
func (w *watchdog) probeDisk() error {
	f, err := os.OpenFile(filepath.Join(w.dir, probeFile), os.O_CREATE|os.O_WRONLY|os.O_TRUNC, 0o600)
	if err == nil {
		_, err = f.WriteString(time.Now().UTC().Format(time.RFC3339) + "\n")
		err = errors.Join(err, f.Sync(), f.Close())
	}
	if err != nil && durable.Refusal(err) == "" {
		return fmt.Errorf("probe data_dir: %w", err)
	}
	return nil
}
