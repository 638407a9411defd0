package state

import (
	"crypto/sha256"
	"fmt"
	"strings"
)

// MaxKept limits how many kept data directories a host reports. The newest ones are reported.
const MaxKept = 200

// RetainedDataID returns a short hash of parts, which serves as KeptData.ID.
func RetainedDataID(parts ...string) string {
	return fmt.Sprintf("%.5x", sha256.Sum256([]byte(strings.Join(parts, "\x00"))))
}

// IsValidRetainedDataID reports whether id has the form of a result of RetainedDataID.
func IsValidRetainedDataID(id string) bool {
	return len(id) == 10 && strings.Trim(id, "0123456789abcdef") == ""
}
