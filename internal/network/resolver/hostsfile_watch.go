package resolver

import (
	"context"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/lib/inotify"
)

// writeSettleDelay is the wait after a change of the hosts file, so that a script that writes it line by line can finish. A
// rewrite between two of its writes could lose a line.
const writeSettleDelay = 200 * time.Millisecond

// WatchFile runs the callback whenever the file is written, replaced or removed, until ctx ends. It also runs the callback
// once at the start.
func WatchFile(ctx context.Context, path string, onChange func()) error {
	settle := time.AfterFunc(time.Hour, onChange)
	settle.Stop()
	defer settle.Stop()
	var dir int32
	return inotify.Follow(ctx, func(w *inotify.Watcher, events []inotify.Event) (err error) {
		if events == nil {
			if dir, err = w.Add(filepath.Dir(path), unix.IN_CREATE|unix.IN_MOVED_TO|unix.IN_MOVED_FROM|unix.IN_DELETE); err != nil {
				return err
			}
		}
		if events == nil || slices.ContainsFunc(events, func(e inotify.Event) bool { return e.Watch != dir || e.Name == filepath.Base(path) }) {
			settle.Reset(writeSettleDelay)
		}
		_, _ = w.Add(path, unix.IN_CLOSE_WRITE) // the file may be a symlink or mount; if it is missing, the directory watch covers it
		return nil
	})
}
