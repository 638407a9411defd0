package room

// This file keeps the names that earlier releases exported.

// Deprecated: Use DiskStateChange.
type Change = DiskStateChange

// Deprecated: Use IsDiskFull.
func Full(dir string) bool { return IsDiskFull(dir) }

// Deprecated: Use DiskMonitor.
type Watch = DiskMonitor

// Deprecated: Use ReportWriteError.
func (m *DiskMonitor) Refused(err error) { m.ReportWriteError(err) }

// Deprecated: Use WhyUnwritable.
func (m *DiskMonitor) Why() string { return m.WhyUnwritable() }
