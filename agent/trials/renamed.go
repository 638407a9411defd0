package trials

// This file keeps the names that earlier releases exported.

// Deprecated: Use RolloutRequestCounter.
type Counter = RolloutRequestCounter
