//go:build linux

package mirrors

import (
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"sync/atomic"

	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
)

// diskWatchGuard turns the watch of written blocks off for the whole host, once it has missed a write. A file keeps it off
// after a restart.
type diskWatchGuard struct {
	file string
	warn func(text string)
	log  *slog.Logger
	off  atomic.Bool
}

func newDiskWatchGuard(cfg Config) *diskWatchGuard {
	g := &diskWatchGuard{file: filepath.Join(cfg.Dir, diskWatchOffFile), warn: cfg.Warn, log: cfg.Logger}
	if _, err := os.Stat(g.file); err == nil {
		g.off.Store(true)
		g.raiseWarning(nil)
	}
	return g
}

func (g *diskWatchGuard) MayWatch() bool { return !g.off.Load() }

func (g *diskWatchGuard) TurnOff(missedIn string) {
	g.off.Store(true)
	g.raiseWarning(durable.ReplacePrivate(g.file, []byte(missedIn+"\n")))
}

func (g *diskWatchGuard) NoteFallback(why error) {
	g.log.Debug("a mirror's pause reads whole files", "why", why)
}

func (g *diskWatchGuard) raiseWarning(saveErr error) {
	text := "a file has changed without an event of its disk, so mirrors read whole files and pause longer; " +
		"check the disk, and verify recent backups of mirrors. "
	if saveErr != nil {
		text += fmt.Sprintf("That ends when the agent restarts, because it cannot be saved: %v", saveErr)
	} else {
		text += fmt.Sprintf("%s names the file; to end this, remove it and restart the agent", g.file)
	}
	g.warn(text)
}
