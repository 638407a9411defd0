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

	"github.com/ganglion-mesh/ganglion/internal/lib/doubling"
	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
	"github.com/ganglion-mesh/ganglion/internal/lib/inotify"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
)

// resolverFileNames are the files in the host's /etc that a container on the host's network needs for name resolution. They cannot
// be bind-mounted one by one, because such a mount goes stale when the host replaces the file. So the agent caches them in
// one directory. Containers mount that directory, and their /etc has symlinks into it.
var resolverFileNames = []string{"hostname", "hosts", "resolv.conf"}

const (
	namesDir    = ".etc"           // caches the host's resolv.conf etc. for containers; lies beside the scratch directories
	namesInside = "/etc/.ganglion" // the mount point of namesDir inside a container
)

// plainHosts stands in for a missing /etc/hosts.
const plainHosts = "127.0.0.1 localhost\n::1 localhost\n"

// cacheHostResolverFiles refreshes the cache of the host's hostname, hosts and resolv.conf files. The caller holds mu.
func (h *Host) cacheHostResolverFiles() error {
	dir := filepath.Join(h.dir, namesDir)
	if err := errors.Join(os.MkdirAll(dir, 0o700), os.Chmod(dir, 0o755)); err != nil {
		return err
	}
	for _, name := range resolverFileNames {
		text, err := os.ReadFile(filepath.Join(h.etc, name))
		if err != nil && name == "hosts" {
			text = []byte(plainHosts)
		}
		path := filepath.Join(dir, name)
		err = replaceFile(path, text)
		// If the disk refuses the write, keep using the previously cached file, so that containers can still start.
		if _, old := os.Stat(path); err != nil && (old != nil || durable.WriteFailureReason(err) == "") {
			return fmt.Errorf("duplicate /etc/%s: %w", name, err)
		}
	}
	return nil
}

// replaceFile atomically sets the content of the file at path, unless it already has that content. It reads the old file
// without any safeguards, so use it only for files that no container can write to.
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

// KeepResolverFilesUpdated keeps the containers' hosts files up to date until ctx ends. It also passes changes of the host's resolv.conf
// and hostname on to the containers that share them. It stays idle until this host runs its first container.
func (h *Host) KeepResolverFilesUpdated(ctx context.Context, log *slog.Logger) {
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
		wait = doubling.Next(wait, firstNamesRetry, maxNamesRetry)
		retry = time.After(wait)
	}
}

// watchEtc signals namesChanged at each change of the host's hostname, hosts or resolv.conf, until ctx ends.
func (h *Host) watchEtc(ctx context.Context, log *slog.Logger) {
	var watched []string
	err := inotify.Follow(ctx, func(w *inotify.Watcher, events []inotify.Event) error {
		if events == nil || slices.ContainsFunc(events, func(e inotify.Event) bool { return e.IsQueueOverflow() || slices.Contains(watched, e.Name) }) {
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

// watchResolverFiles watches /etc, and the directories that the symlinks among resolverFileNames lead to. It returns the base names of
// the files whose changes matter.
func (h *Host) watchResolverFiles(w *inotify.Watcher) (names []string) {
	for _, name := range resolverFileNames {
		path := filepath.Join(h.etc, name)
		for range maxLinks {
			names = append(names, filepath.Base(path))
			// if the watch fails, changes are still picked up when the next container starts
			_, _ = w.Add(filepath.Dir(path), unix.IN_CLOSE_WRITE|unix.IN_MOVED_TO|unix.IN_CREATE)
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
