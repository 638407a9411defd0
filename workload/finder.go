package workload

import "context"

// Finder is an optional interface of a Driver that detects two problems during adoption: orphaned processes, and copies
// whose data_dir was replaced. Its methods are called after Adopt, from any goroutine.
type Finder interface {
	// Displaced returns the adopted copies that still write to a data_dir that was moved or
	// replaced by a backup, each with the reason.
	Displaced() map[CopyID]string
	// EndLeftovers kills the orphaned processes of copies that do not run and that the host does not keep, according to the
	// callback. No later start would clean them up.
	EndLeftovers(ctx context.Context, kept func(CopyID) bool) error
}
