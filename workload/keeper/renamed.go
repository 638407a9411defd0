package keeper

// This file keeps the names that earlier releases exported.

// Deprecated: Use ExitStatus.
type Ended = ExitStatus

// Deprecated: Use IsSupervisingCopy.
func (s Status) Keeps() bool { return s.IsSupervisingCopy() }
