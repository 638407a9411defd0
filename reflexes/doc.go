// Package reflexes decides how a host reacts to local events. It evaluates rules over facts, and applies the
// safeguards that keep rules from doing harm. Package agent/reflexer runs the engine and performs the actions.
//
// The package is pure: it takes facts, timestamped on the boot clock, and returns actions. It does no I/O, never waits, and
// performs no action itself. A recorded sequence of facts can therefore be replayed through the same engine that ran on the
// host. See DESIGN.md.
package reflexes
