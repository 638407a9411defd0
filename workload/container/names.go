//go:build linux

package container

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/durable"
	"github.com/ganglion-mesh/ganglion/internal/inotify"
	"github.com/ganglion-mesh/ganglion/internal/notify"
	"github.com/ganglion-mesh/ganglion/internal/pause"
)

// nameFiles are the files of the host's /etc by which a copy resolves names as its host does.
// Programs replace them by a rename, which a bind of one file would miss. So copies on the host's
// network see a directory with duplicates, and have links to those.
var nameFiles = []string{"hostname", "hosts", "resolv.conf"}

const (
	namesDir    = ".etc"           // the directory of the duplicates, beside the scratch directories
	namesInside = "/etc/.ganglion" // where a copy sees it
)

// plainHosts stands in for a missing /etc/hosts.
const plainHosts = "127.0.0.1 localhost\n::1 localhost\n"

// copyNames brings the duplicates up to date. It is called with mu held.
func (h *Host) copyNames() error {
	dir := filepath.Join(h.dir, namesDir)
	if err := errors.Join(os.MkdirAll(dir, 0o700), os.Chmod(dir, 0o755)); err != nil {
		return err
	}
	for _, name := range nameFiles {
		text, err := os.ReadFile(filepath.Join(h.etc, name))
		if err != nil && name == "hosts" {
			text = []byte(plainHosts)
		}
		path := filepath.Join(dir, name)
		err = replaceFile(path, text)
		if _, old := os.Stat(path); err != nil && (old != nil || durable.Refusal(err) == "") { // a full disk must not prevent a start
			return fmt.Errorf("duplicate /etc/%s: %w", name, err)
		}
	}
	return nil
}

// replaceFile gives a file that no copy can write to its text, unless it has it.
func replaceFile(path string, text []byte) error {
	if before, err := os.ReadFile(path); err == nil && bytes.Equal(before, text) {
		return nil
	}
	if err := errors.Join(os.WriteFile(path+".new", text, 0o600), os.Chmod(path+".new", 0o644)); err != nil {
		return err
	}
	return os.Rename(path+".new", path)
}

// Bounds of the pause after a failed update of the name files. The pause doubles.
const (
	firstNamesRetry = time.Second
	lastNamesRetry  = time.Minute
)

// FollowNames keeps the duplicates and the hosts files of the copies up to date until ctx ends. It
// watches nothing before the host has a copy of an image.
func (h *Host) FollowNames(ctx context.Context, log *slog.Logger) {
	select {
	case <-h.used:
	case <-ctx.Done():
		return
	}
	var watching sync.WaitGroup
	defer watching.Wait()
	watching.Go(func() { h.watchEtc(ctx, log) })
	var again <-chan time.Time
	for wait := time.Duration(0); ; {
		select {
		case <-ctx.Done():
			return
		case <-h.renamed:
		case <-again:
		}
		err := h.updateAllNames()
		if err == nil {
			wait, again = 0, nil
			continue
		}
		if wait == 0 {
			log.Warn("the hosts file of a copy is out of date", "error", err)
		}
		wait = pause.Doubled(wait, firstNamesRetry, lastNamesRetry)
		again = time.After(wait)
	}
}

// watchEtc signals each change of the host's name files until ctx ends.
func (h *Host) watchEtc(ctx context.Context, log *slog.Logger) {
	var watched []string
	err := inotify.Follow(ctx, func(w *inotify.Watcher, events []inotify.Event) error {
		if events == nil || slices.ContainsFunc(events, func(e inotify.Event) bool { return e.Lost() || slices.Contains(watched, e.Name) }) {
			watched = h.watchNames(w)
			notify.Send(h.renamed)
		}
		return nil
	})
	if err != nil {
		log.Warn("copies of images see a change of /etc/hosts only when one of them starts", "dir", h.etc, "error", err)
	}
}

// maxLinks bounds the chain of links that is followed.
const maxLinks = 8

// watchNames watches /etc, and the directories that its links lead to. It returns the names
// of the files there.
func (h *Host) watchNames(w *inotify.Watcher) (names []string) {
	for _, name := range nameFiles {
		path := filepath.Join(h.etc, name)
		for range maxLinks {
			names = append(names, filepath.Base(path))
			_, _ = w.Add(filepath.Dir(path), unix.IN_CLOSE_WRITE|unix.IN_MOVED_TO|unix.IN_CREATE) // without it, the next start copies the file
			target, err := os.Readlink(path)
			if err != nil {
				break
			}
			if !filepath.IsAbs(target) {
				target = filepath.Join(filepath.Dir(path), target)
			}
			path = target
		}
	}
	return names
}
