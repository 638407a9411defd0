package syntax

import (
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
)

// Ulimits are the resources of setrlimit(2), in the order of their numbers.
var Ulimits = strings.Fields("cpu fsize data stack core rss nproc nofile memlock as locks sigpending msgqueue nice rtprio rttime")

// Unlimited is the value of a Ulimit that sets no limit.
const Unlimited = math.MaxUint64

// Ulimit is an entry of Run.Ulimits, in the units of setrlimit(2).
type Ulimit struct {
	Resource int    `json:"resource"` // the resource's RLIMIT_* number in Linux
	Soft     uint64 `json:"soft"`
	Hard     uint64 `json:"hard"`
}

// ParseUlimit reads an entry of Run.Ulimits. Like Docker, it takes -1 for "unlimited".
func ParseUlimit(name, value string) (Ulimit, error) {
	u := Ulimit{Resource: slices.Index(Ulimits, name)}
	if u.Resource < 0 {
		return u, fmt.Errorf("%s is not a resource: %s", Quote(name), AllowedValuesHint(name, Ulimits))
	}

	soft, hard, both := strings.Cut(value, ":")
	if !both {
		hard = soft
	}
	var softOK, hardOK bool
	u.Soft, softOK = parseUlimitValue(soft)
	u.Hard, hardOK = parseUlimitValue(hard)
	switch {
	case !softOK || !hardOK:
		return u, fmt.Errorf(`%s is not a limit; write a number, SOFT:HARD or "unlimited"`, Quote(value))
	case u.Soft > u.Hard:
		return u, fmt.Errorf("the soft limit of %s is above its hard limit; write SOFT:HARD", Quote(value))
	}
	return u, nil
}

func parseUlimitValue(s string) (n uint64, ok bool) {
	if s == "unlimited" || s == "-1" {
		return Unlimited, true
	}
	n, err := strconv.ParseUint(s, 10, 63)
	return n, err == nil
}

// RaisesPriority reports whether these ulimits allow a copy to raise its scheduling priority. Such a copy could starve the
// agent of CPU time.
func RaisesPriority(ulimits map[string]string) bool {
	rtprio, err := ParseUlimit("rtprio", ulimits["rtprio"])
	if err == nil && rtprio.Hard > 0 {
		return true
	}
	nice, err := ParseUlimit("nice", ulimits["nice"])
	return err == nil && nice.Hard > 20 // the lowest nice value is 20 minus the limit
}
