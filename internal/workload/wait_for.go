package workload

import "strings"

// WaitFor holds the entries of intent.App.WaitFor in one string, so that Settings stay comparable.
type WaitFor string

// JoinWaitFor joins entries, which have no control characters.
func JoinWaitFor(entries []string) WaitFor { return WaitFor(strings.Join(entries, "\n")) }

// Entries returns the units and paths.
func (w WaitFor) Entries() []string {
	if w == "" {
		return nil
	}
	return strings.Split(string(w), "\n")
}
