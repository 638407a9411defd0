// Package reflexes decides how a host reacts to local events. It evaluates rules against readings, and applies the
// safeguards that keep rules from doing harm. Package agent/internal/reflexer runs the engine and performs the actions.
//
// The package is pure: it takes readings, timestamped with the host's uptime, and returns actions. It does no I/O, never
// waits, and performs no action itself. Recorded readings can therefore be replayed through the same engine that ran on the
// host. See DESIGN.md.
package reflexes
