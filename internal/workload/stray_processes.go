package workload

import "context"

// StrayProcessFinder is an optional interface of a Driver that detects two problems during adoption: orphaned processes, and copies
// whose data_dir was replaced. Its methods are called after Adopt, from any goroutine.
type StrayProcessFinder interface {
	// Displaced returns the adopted copies that still write to a data_dir that was moved or
	// replaced by a backup, each with the reason.
	Displaced() map[CopyID]string
	// EndLeftovers kills processes that are left over from copies that no longer run. It skips the copies for which the
	// callback returns true. Their next start cleans up after them.
	EndLeftovers(ctx context.Context, kept func(CopyID) bool) error
}
