//go:build linux

package process

import (
	"crypto/rand"
	"encoding/hex"
	"slices"
	"strconv"
	"strings"
)

// NonceVar is the environment variable that identifies every process of one start of a copy. Its value, the "mark", is
// <tag of the data directory>-<random number>-<generation of the copy>. The mark of a check has markOfCheck in place of
// the generation, and marks of older releases end after the random number.
const NonceVar = "GANGLION_NONCE"

const markOfCheck = "check"

func (d *Driver) newProcessMark(kind string) string {
	var b [12]byte
	_, _ = rand.Read(b[:]) // never fails
	return d.tag + "-" + hex.EncodeToString(b[:]) + "-" + kind
}

// parseProcessMark reports whether a mark (see NonceVar) belongs to a check, and returns the generation in it, or 0 if it has none.
func parseProcessMark(mark string) (check bool, generation uint64) {
	parts := strings.Split(mark, "-")
	if len(parts) < 3 {
		return false, 0
	}
	generation, _ = strconv.ParseUint(parts[2], 10, 64)
	return parts[2] == markOfCheck, generation
}

// groupByMark groups processes by the start that they belong to, in the order in which they were found.
func groupByMark(found []markedProcess) (groups [][]markedProcess) {
	for _, m := range found {
		i := slices.IndexFunc(groups, func(g []markedProcess) bool { return g[0].nonce == m.nonce })
		if i < 0 {
			groups = append(groups, []markedProcess{m})
			continue
		}
		groups[i] = append(groups[i], m)
	}
	return groups
}
