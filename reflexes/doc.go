// Package reflexes decides how a host reacts to local events. It evaluates rules over facts, and applies the
// safeguards that keep rules from doing harm. Package agent/reflexer runs the engine and performs the actions.
//
// The package is pure: it takes facts with their times on the boot clock and returns
// actions, and never reads, waits or acts itself. A recorded story can therefore be
// replayed through the same engine that ran on the host. See DESIGN.md.
package reflexes
