package events

import (
	"slices"
	"strings"
)

// WorkerRecords reports whether the named worker may have recorded e: the worker is its source, and it
// is no event of a leader or of another host.
func WorkerRecords(host string, e Event) bool {
	const mesh = "any"
	subject := strings.Split(NATSSubject(mesh, e), ".")
	return e.Source == sourcePrefix+host && slices.ContainsFunc(publishRights(mesh, host, false), func(allowed string) bool {
		return matchTokens(strings.Split(allowed, "."), subject)
	})
}
