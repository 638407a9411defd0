package certificates

import (
	"context"
)

// This file keeps the names that earlier releases exported.

// Deprecated: Use IssueAndRenew.
func Lead(ctx context.Context, cfg Config, log Log) { IssueAndRenew(ctx, cfg, log) }
