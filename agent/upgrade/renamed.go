package upgrade

import (
	"context"
)

// This file keeps the names that earlier releases exported.

// Deprecated: Use BeginUpgrade.
func (h Host) Begin(ctx context.Context, req Request) error { return h.BeginUpgrade(ctx, req) }

// Deprecated: Use LastUpgrade.
func (h Host) Last() (r Record, err error) { return h.LastUpgrade() }

// Deprecated: Use ResumeUpgrade.
func (h Host) Resume(ctx context.Context) error { return h.ResumeUpgrade(ctx) }

// Deprecated: Use InstalledPackageFormat.
func Installed() string { return InstalledPackageFormat() }

// Deprecated: Use SuperviseUpgrade.
func RunGuard(dir string) error { return SuperviseUpgrade(dir) }
