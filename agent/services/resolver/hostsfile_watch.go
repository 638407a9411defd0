package resolver

import (
	"context"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/inotify"
)

// writerRest lets a script finish that writes a hosts file line by line. A rewrite between two of
// its writes could lose a line.
const writerRest = 200 * time.Millisecond

// WatchFile calls changed once it watches, and then whenever a file has been written, replaced or
// removed, until ctx ends.
func WatchFile(ctx context.Context, path string, changed func()) error {
	rest := time.AfterFunc(time.Hour, changed)
	rest.Stop()
	defer rest.Stop()
	var dir int32
	return inotify.Follow(ctx, func(w *inotify.Watcher, events []inotify.Event) (err error) {
		if events == nil {
			if dir, err = w.Add(filepath.Dir(path), unix.IN_CREATE|unix.IN_MOVED_TO|unix.IN_MOVED_FROM|unix.IN_DELETE); err != nil {
				return err
			}
		}
		if events == nil || slices.ContainsFunc(events, func(e inotify.Event) bool { return e.Watch != dir || e.Name == filepath.Base(path) }) {
			rest.Reset(writerRest)
		}
		_, _ = w.Add(path, unix.IN_CLOSE_WRITE) // it may be a link or a mount; the directory reports a missing file's return
		return nil
	})
}
