//go:build linux

package proofs

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/lib/bytesize"
	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
)

const (
	// A proof leaves byteReserve bytes and inodeReserve inodes free for the running apps. On a small file system, it
	// leaves a tenth of the inodes.
	byteReserve  = 256 << 20
	inodeReserve = 16_384

	diskCheckEvery = 100 * time.Millisecond
)

// scratchDisk is the disk that holds the directory of a scratch copy.
type scratchDisk struct{ host, dir string }

// checkRoom returns an error unless the disk has so many bytes and inodes free, beyond the reserves.
func (d scratchDisk) checkRoom(bytes, inodes int64) error {
	if free, need := durable.AvailableBytes(d.dir), bytes+byteReserve; free < need {
		return fmt.Errorf("host %s has too little free space for a scratch copy: %s of the needed %s; free some space, or enlarge the disk",
			d.host, bytesize.Decimal(free), bytesize.Decimal(need))
	}
	free, total := durable.Inodes(d.dir)
	if need := inodes + min(inodeReserve, total/10); total > 0 && free < need {
		return fmt.Errorf("host %s has too few free inodes for a scratch copy: %d of the needed %d; remove files, or give it a disk with more inodes",
			d.host, free, need)
	}
	return nil
}

// guard returns a context that is cancelled when the disk has less free than the reserves. The stop function ends the
// monitoring. It returns an error if the disk has lacked room, or lacks it now.
func (d scratchDisk) guard(parent context.Context) (_ context.Context, stop func() error) {
	ctx, cancel := context.WithCancel(parent)
	var noRoom error
	var watching sync.WaitGroup
	watching.Go(func() {
		defer cancel()
		for noRoom == nil && sleep.For(ctx, diskCheckEvery) {
			noRoom = d.checkRoom(0, 0)
		}
	})
	return ctx, func() error {
		cancel()
		watching.Wait()
		return cmp.Or(noRoom, d.checkRoom(0, 0))
	}
}
