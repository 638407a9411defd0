package appfiles

// This file keeps the names that earlier releases exported.

// Deprecated: Use PathInPackage.
func (e Entry) Data() string { return e.PathInPackage() }
