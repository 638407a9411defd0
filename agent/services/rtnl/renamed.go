package rtnl

// This file keeps the names that earlier releases exported.

// Deprecated: Use IgnoreDumpInterrupted.
func Uninterrupted(err error) error { return IgnoreDumpInterrupted(err) }
