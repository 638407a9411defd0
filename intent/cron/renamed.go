package cron

// This file keeps the names that earlier releases exported.

// Deprecated: Use WithDebianDayMatching.
func Explicit(schedule string) string { return WithDebianDayMatching(schedule) }

// Deprecated: Use UsesExtendedSyntax.
func Extended(schedule string) bool { return UsesExtendedSyntax(schedule) }
