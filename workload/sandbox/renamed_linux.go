package sandbox

// This file keeps the names that earlier releases exported.

// Deprecated: Use MissingProtections.
func Unenforced() []string { return MissingProtections() }
