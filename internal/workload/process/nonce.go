//go:build linux

package process

import (
	"crypto/rand"
	"encoding/hex"
	"slices"
	"strconv"
	"strings"
)

// NonceVar is the environment variable by which the driver recognizes the processes of a copy. Each start gets a new value,
// the nonce, which child processes inherit. Its form is HASH-RANDOM-GENERATION, where HASH identifies the agent's data_dir.
// For a health check the last part is "check". Older releases omit the last part.
const NonceVar = "GANGLION_NONCE"

const checkNonceSuffix = "check"

func (d *Driver) newProcessNonce(suffix string) string {
	var b [12]byte
	_, _ = rand.Read(b[:]) // never fails
	return d.tag + "-" + hex.EncodeToString(b[:]) + "-" + suffix
}

// parseProcessNonce parses a value of NonceVar. It reports whether the value belongs to a health check, and returns the
// copy's generation number, or 0 if the value has none.
func parseProcessNonce(nonce string) (isHealthCheck bool, generation uint64) {
	parts := strings.Split(nonce, "-")
	if len(parts) < 3 {
		return false, 0
	}
	generation, _ = strconv.ParseUint(parts[2], 10, 64)
	return parts[2] == checkNonceSuffix, generation
}

// groupProcessesByNonce groups processes by their NonceVar value, so that each group is one run of a copy. The groups keep the order
// of the input.
func groupProcessesByNonce(found []discoveredProcess) (groups [][]discoveredProcess) {
	for _, m := range found {
		i := slices.IndexFunc(groups, func(g []discoveredProcess) bool { return g[0].nonce == m.nonce })
		if i < 0 {
			groups = append(groups, []discoveredProcess{m})
			continue
		}
		groups[i] = append(groups[i], m)
	}
	return groups
}
