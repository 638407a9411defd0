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

	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
	"github.com/ganglion-mesh/ganglion/internal/lib/inotify"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
)

// nameFiles are the files of the host's /etc that a copy needs to resolve names as its host does. Programs on the host
// replace them by a rename, which a bind mount of a single file would not follow. The agent therefore keeps duplicates in a
// directory, which copies on the host's network mount and reach through symlinks.
var nameFiles = []string{"hostname", "hosts", "resolv.conf"}

const (
	namesDir    = ".etc"           // has duplicates of the host's resolv.conf etc.; lies beside the scratch directories
	namesInside = "/etc/.ganglion" // the mount point of namesDir inside a container
)

// plainHosts stands in for a missing /etc/hosts.
const plainHosts = "127.0.0.1 localhost\n::1 localhost\n"

// duplicateHostResolverFiles updates the duplicates of the host's hostname, hosts and resolv.conf. The caller holds mu.
func (h *Host) duplicateHostResolverFiles() error {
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
		if _, old := os.Stat(path); err != nil && (old != nil || durable.Refusal(err) == "") { // on a full disk, go on with the old duplicate rather than prevent a start
			return fmt.Errorf("duplicate /etc/%s: %w", name, err)
		}
	}
	return nil
}

// replaceFile atomically replaces the file at path by text, unless it already has that content. No copy may have write
// access to the file.
func replaceFile(path string, text []byte) error {
	if before, err := os.ReadFile(path); err == nil && bytes.Equal(before, text) {
		return nil
	}
	if err := errors.Join(os.WriteFile(path+".new", text, 0o600), os.Chmod(path+".new", 0o644)); err != nil {
		return err
	}
	return os.Rename(path+".new", path)
}

// The first and the longest delay before a failed update of the copies' hosts files is retried. The delay doubles.
const (
	firstNamesRetry = time.Second
	maxNamesRetry   = time.Minute
)

// FollowNames keeps the containers' hosts files, and their duplicates of the host's name files such as resolv.conf, up
// to date until ctx ends. It watches nothing until the host has a copy of an image.
func (h *Host) FollowNames(ctx context.Context, log *slog.Logger) {
	select {
	case <-h.hasContainers:
	case <-ctx.Done():
		return
	}

	var watching sync.WaitGroup
	defer watching.Wait()
	watching.Go(func() { h.watchEtc(ctx, log) })

	var retry <-chan time.Time
	for wait := time.Duration(0); ; {
		select {
		case <-ctx.Done():
			return
		case <-h.namesChanged:
		case <-retry:
		}

		err := h.updateAllHostsFiles()
		if err == nil {
			wait, retry = 0, nil
			continue
		}
		if wait == 0 {
			log.Warn("the hosts file of a copy is out of date", "error", err)
		}
		wait = sleep.Doubled(wait, firstNamesRetry, maxNamesRetry)
		retry = time.After(wait)
	}
}

// watchEtc signals namesChanged at each change of the host's hostname, hosts or resolv.conf, until ctx ends.
func (h *Host) watchEtc(ctx context.Context, log *slog.Logger) {
	var watched []string
	err := inotify.Follow(ctx, func(w *inotify.Watcher, events []inotify.Event) error {
		if events == nil || slices.ContainsFunc(events, func(e inotify.Event) bool { return e.Lost() || slices.Contains(watched, e.Name) }) {
			watched = h.watchResolverFiles(w)
			wakeup.Send(h.namesChanged)
		}
		return nil
	})
	if err != nil {
		log.Warn("copies of images see a change of /etc/hosts only when one of them starts", "dir", h.etc, "error", err)
	}
}

// maxLinks limits the length of a chain of symlinks that is followed.
const maxLinks = 8

// watchResolverFiles watches /etc, and the directories that the symlinks among nameFiles lead to. It returns the base names of
// the files whose changes matter.
func (h *Host) watchResolverFiles(w *inotify.Watcher) (names []string) {
	for _, name := range nameFiles {
		path := filepath.Join(h.etc, name)
		for range maxLinks {
			names = append(names, filepath.Base(path))
			_, _ = w.Add(filepath.Dir(path), unix.IN_CLOSE_WRITE|unix.IN_MOVED_TO|unix.IN_CREATE) // without the watch, the file is still duplicated at the next start of a copy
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
