package intent

import (
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
)

// AllCapabilities is the entry of Run.DropCapabilities that drops every capability.
const AllCapabilities = "ALL"

// MaxGroups is how many entries Run.Groups may have.
const MaxGroups = 64

// ulimits are the resources of setrlimit(2), in the order of their numbers.
var ulimits = strings.Fields("cpu fsize data stack core rss nproc nofile memlock as locks sigpending msgqueue nice rtprio rttime")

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
	u := Ulimit{Resource: slices.Index(ulimits, name)}
	if u.Resource < 0 {
		return u, fmt.Errorf("%s is not a resource: %s", quote(name), allowedValuesHint(name, ulimits))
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
		return u, fmt.Errorf(`%s is not a limit; write a number, SOFT:HARD or "unlimited"`, quote(value))
	case u.Soft > u.Hard:
		return u, fmt.Errorf("the soft limit of %s is above its hard limit; write SOFT:HARD", quote(value))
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

// checkRestrictions validates the dropped capabilities, the groups and the ulimits of an image.
func (r Run) checkRestrictions(f field) {
	f.at("drop_capabilities").checkCapabilities(r.DropCapabilities, AllCapabilities)

	if len(r.Groups) > MaxGroups {
		f.at("groups").fail("%d groups; at most %d are allowed", len(r.Groups), MaxGroups)
		return
	}
	for i, group := range r.Groups {
		if !userForm().MatchString(group) {
			f.at("groups").item(i).fail("%s is not the name or number of a group", quote(group))
		}
	}

	if len(r.Ulimits) > len(ulimits) {
		f.at("ulimits").fail("%d resources; Linux has %d", len(r.Ulimits), len(ulimits))
		return
	}
	for _, name := range sortedKeys(r.Ulimits) {
		_, err := ParseUlimit(name, r.Ulimits[name])
		f.at("ulimits").key(name).failIf(err)
	}
	if _, set := r.Ulimits["nofile"]; set && r.OpenFiles != 0 {
		f.at("ulimits.nofile").fail("run.open_files sets the same limit; keep one")
	}
}

// checkCapabilities validates a list of Linux capabilities. The words in extra are accepted too.
func (f field) checkCapabilities(names []string, extra ...string) {
	for i, name := range names[:min(len(names), len(capabilities))] {
		if _, ok := CapabilityNumber(name); ok || slices.Contains(extra, strings.ToUpper(name)) {
			continue
		}
		hint := "capabilities(7) lists them"
		if near := Nearest(strings.TrimPrefix(strings.ToUpper(name), "CAP_"), capabilities); near != "" {
			hint = "did you mean " + quote(near) + "?"
		}
		f.item(i).fail("%s is not a capability of Linux; %s", quote(name), hint)
	}
	if len(names) > len(capabilities) {
		f.fail("%d capabilities; Linux has %d", len(names), len(capabilities))
	}
}
