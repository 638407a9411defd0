package hostpaths

// This file keeps the names that earlier releases exported.

// Deprecated: Use SetPathsToCheck.
func (g *Guard) Ask(paths []string) { g.SetPathsToCheck(paths) }
