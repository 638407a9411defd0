//go:build linux

package process

import (
	"context"
	"errors"
	"fmt"

	"github.com/ganglion-mesh/ganglion/workload"
)

// Release implements workload.Releaser. It closes the files of the prepared start and of the output, and removes the
// cgroup and the container's scratch files. It keeps the last handle, which spares the next start a search for
// processes.
func (d *Driver) Release(ctx context.Context, id workload.CopyID) error {
	s, err := d.slot(id)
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
	d.out.Release(id)
	return errors.Join(s.dropPreparedStart(nil), d.dirs.containers.Remove(id))
}
