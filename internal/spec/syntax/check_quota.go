package syntax

import (
	"fmt"
	"strconv"
	"strings"
)

// MaxChecks is the largest number of checks that a CheckQuota may look back on.
const MaxChecks = 64

// CheckQuota requires a condition to hold in at least Held of the last Of checks.
type CheckQuota struct{ Held, Of int }

// ParseCheckQuota parses a quota such as "5/10".
func ParseCheckQuota(s string) (CheckQuota, error) {
	heldText, ofText, _ := strings.Cut(s, "/")
	held, heldErr := strconv.Atoi(strings.TrimSpace(heldText))
	of, ofErr := strconv.Atoi(strings.TrimSpace(ofText))
	if heldErr != nil || ofErr != nil || held < 1 || held > of || of > MaxChecks {
		return CheckQuota{}, fmt.Errorf("%s is not a number of checks such as \"5/10\", five of the last ten; the second is at most %d", Quote(s), MaxChecks)
	}
	return CheckQuota{held, of}, nil
}
