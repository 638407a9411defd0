package hook

// This file keeps the names that earlier releases exported.

// Deprecated: Use RemoveStaleCgroups.
func Sweep(commandName string) { RemoveStaleCgroups(commandName) }
