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

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/durable"
	"github.com/ganglion-mesh/ganglion/internal/inotify"
)

// nameFiles are the files of the host's /etc by which a copy resolves names as its host does.
// Programs replace them by a rename, which a bind of one file would miss. So copies see a
// directory with duplicates, and have links to those.
var nameFiles = []string{"hostname", "hosts", "resolv.conf"}

const (
	namesDir    = ".etc"           // the directory of the duplicates, beside the scratch directories
	namesInside = "/etc/.ganglion" // where a copy sees it
)

// plainHosts stands in for a missing /etc/hosts.
const plainHosts = "127.0.0.1 localhost\n::1 localhost\n"

// copyNames brings the duplicates up to date.
func (h *Host) copyNames() error {
	h.mu.Lock()
	defer h.mu.Unlock()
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
		if before, err := os.ReadFile(path); err == nil && bytes.Equal(before, text) {
			continue
		}
		err = errors.Join(os.WriteFile(path+".new", text, 0o600), os.Chmod(path+".new", 0o644))
		if err == nil {
			err = os.Rename(path+".new", path)
		}
		if _, old := os.Stat(path); err != nil && (old != nil || durable.Refusal(err) == "") { // a full disk must not prevent a start
			return fmt.Errorf("duplicate /etc/%s: %w", name, err)
		}
	}
	return nil
}

// FollowNames keeps the duplicates up to date until ctx ends. It watches nothing before the host
// has a copy of an image.
func (h *Host) FollowNames(ctx context.Context, log *slog.Logger) {
	select {
	case <-h.used:
	case <-ctx.Done():
		return
	}
	var watched []string
	err := inotify.Follow(ctx, func(w *inotify.Watcher, events []inotify.Event) error {
		if events == nil || slices.ContainsFunc(events, func(e inotify.Event) bool { return e.Lost() || slices.Contains(watched, e.Name) }) {
			watched = h.watchNames(w)
			_ = h.copyNames() // the next start reports it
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

// linkNames makes the image's files links to the duplicates. It runs inside the copy's root.
func linkNames() error {
	for _, name := range nameFiles {
		path, target := filepath.Join("/etc", name), filepath.Join(namesInside, name)
		if now, _ := os.Readlink(path); now == target {
			continue
		}
		if err := errors.Join(os.RemoveAll(path), os.Symlink(target, path)); err != nil {
			return err
		}
	}
	return nil
}
