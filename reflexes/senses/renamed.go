package senses

import (
	"context"
	"errors"
	"io/fs"

	"github.com/ganglion-mesh/ganglion/reflexes"
)

// This file keeps the names that earlier releases exported.

// Deprecated: Use MonitoredCopies.
type Copies = MonitoredCopies

// Deprecated: Use LastOOMKill.
func (c *MonitoredCopies) Killed(id string) (killedAt reflexes.Uptime, ok bool) {
	return c.LastOOMKill(id)
}

// Deprecated: Use LastEventIDAsOf.
func (e *Events) HeardAt(cutoff reflexes.Uptime) string { return e.LastEventIDAsOf(cutoff) }

// Deprecated: Use NewMonitoredCopies.
func NewCopies() *MonitoredCopies { return NewMonitoredCopies() }

// Deprecated: Use NewUserSenses.
func NewOwn(cfg UserSensesConfig) (*UserSenses, error) { return NewUserSenses(cfg) }

// Deprecated: Use UserSenses.
type Own = UserSenses

// Deprecated: Use KeepRunning.
func (u *UserSenses) Request(names []string) { u.KeepRunning(names) }

// Deprecated: Use UserSensesConfig.
type OwnConfig = UserSensesConfig

// Deprecated: Use CurrentReadings.
func (s *Set) Known() []reflexes.Reading { return s.CurrentReadings() }

// Deprecated: Use AddExternalReadings.
func (s *Set) Offer(readings []reflexes.Reading) { s.AddExternalReadings(readings) }

// Deprecated: Use SingleTargetSense.
type Targeted = SingleTargetSense

// executeByRun adapts the deprecated CommandConfig.Run, for which an *fs.PathError means that the command did not start.
func (c *CommandConfig) executeByRun(ctx context.Context) CommandResult {
	out, err := c.Run(ctx)
	if err == nil {
		return CommandResult{Started: true, Exited: true, Stdout: out}
	}
	_, notStarted := errors.AsType[*fs.PathError](err)
	return CommandResult{Started: !notStarted, Cause: err.Error()}
}
