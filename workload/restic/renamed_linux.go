package restic

import (
	"context"
)

// This file keeps the names that earlier releases exported.

// Deprecated: Use RetryWhileLocked.
func AwaitLock(ctx context.Context, userInitiated bool, work func() error) error {
	return RetryWhileLocked(ctx, userInitiated, work)
}

// Deprecated: Use RetentionPolicy.
type Keep = RetentionPolicy

// Deprecated: Use ExpectedRepository.
type Known = ExpectedRepository

// Deprecated: Use WithCredentialsInURL.
func (r Repository) WithLogin() Repository { return r.WithCredentialsInURL() }

// Deprecated: Use BackupSource.
type Subject = BackupSource
