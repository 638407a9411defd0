package failing

// This file keeps the names that earlier releases exported.

// Deprecated: Use ErrorRateTracker.
type Tracker = ErrorRateTracker

// Deprecated: Use ErrorRateMonitor.
type Watch = ErrorRateMonitor
