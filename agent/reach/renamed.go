package reach

import (
	"time"
)

// This file keeps the names that earlier releases exported.

// Deprecated: Use PortProbeTracker.
type Book = PortProbeTracker

// Deprecated: Use ReprobeOpenPorts.
func (p *PortProbeTracker) Doubt(now time.Time) { p.ReprobeOpenPorts(now) }

// Deprecated: Use DueTargets.
func (p *PortProbeTracker) Due(targets []Try, now time.Time) []Try { return p.DueTargets(targets, now) }

// Deprecated: Use RecordProbeResult.
func (p *PortProbeTracker) Note(target Try, ok bool, now time.Time) (changed, portClosed bool) {
	return p.RecordProbeResult(target, ok, now)
}

// Deprecated: Use NewProbeRing.
func NewRing(hosts []Host) ProbeRing { return NewProbeRing(hosts) }

// Deprecated: Use BlockedPortWarnings.
func Notes(findings []Finding, portNumber func(host string, p Port) int) map[string][]string {
	return BlockedPortWarnings(findings, portNumber)
}

// Deprecated: Use ProbeRing.
type Ring = ProbeRing

// Deprecated: Use HostsProbing.
func (r ProbeRing) Triers(target Try) []string { return r.HostsProbing(target) }

// Deprecated: Use ProbeTargetsOf.
func (r ProbeRing) Tries(name string) []Try { return r.ProbeTargetsOf(name) }
