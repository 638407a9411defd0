//go:build linux

package process

import (
	"context"
	"fmt"

	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// Release implements workload.RestartCacheReleaser. It frees the resources of a copy that has exited: open files, the cgroup and the
// container's mounts. It keeps the copy's last handle as proof of the exit, so that the next start need not scan
// /proc for a running instance.
func (d *Driver) Release(ctx context.Context, id workload.CopyID) error {
	s, err := d.getOrCreateCopyState(id)
	if err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.prep == nil || s.live == nil || !s.live.gone.Load() {
		return nil
	}
	if err := d.cleanUpEarlierStarts(ctx, s); err != nil {
		return fmt.Errorf("release %s: kill orphans: %w", id, err)
	}
	d.out.StopWatchingCopy(id)
	return s.dropPreparedStart(nil)
}
