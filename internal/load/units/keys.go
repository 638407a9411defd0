package units

import (
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/lib/lazyregexp"
)

// keyKind says which values systemd takes for a key, and what it does if the key is repeated.
type keyKind int

const (
	unknownKey     keyKind = iota
	optionalValue          // the last value counts, and an empty one restores the default
	requiredValue          // the last value counts, and an empty one is ignored
	boolean                // a requiredValue that is yes or no
	timeSpan               // a requiredValue such as "1min 30s"
	resettableList         // all values count, and an empty one drops those before it
	growingList            // all values count, and an empty one is ignored
)

func kindOfKey(section, key string) keyKind {
	if _, name := cutConditionPrefix(key); section == "Unit" && conditionNames[name] {
		return resettableList
	}
	for kind, keys := range knownKeys[section] { // a key has one kind
		if keys[key] {
			return kind
		}
	}
	return unknownKey
}

// cutConditionPrefix splits a key such as ConditionHost. It returns empty strings for a key that is no condition.
func cutConditionPrefix(key string) (prefix, name string) {
	for _, prefix := range []string{"Condition", "Assert"} {
		if name, ok := strings.CutPrefix(key, prefix); ok {
			return prefix, name
		}
	}
	return "", ""
}

// sharesList reports whether an empty value of one key resets the other.
func sharesList(a, b string) bool {
	prefixOfA, _ := cutConditionPrefix(a)
	prefixOfB, _ := cutConditionPrefix(b)
	return a == b || prefixOfA != "" && prefixOfA == prefixOfB ||
		slices.ContainsFunc(sharedLists, func(keys map[string]bool) bool { return keys[a] && keys[b] })
}

// addSetting keeps a setting that systemd uses. For one that systemd ignores, it keeps a remark.
func (u *unitFile) addSetting(st setting) {
	own := "Service"
	if path.Ext(u.name) == ".timer" {
		own = "Timer"
	}

	switch kind := kindOfKey(st.section, st.key); {
	case st.section == "Install" && strings.HasSuffix(st.key, "By"): // WantedBy=, RequiredBy= or UpheldBy=
		u.canBeEnabled = u.canBeEnabled || st.value != ""
	case st.section == "Install", strings.HasPrefix(st.section, "X-"), strings.HasPrefix(st.key, "X-"):
	case st.section != "Unit" && st.section != own:
		u.ignoreSetting(st, "systemd ignores the section ["+st.section+"] too")
	case kind == unknownKey && (kindOfKey("Unit", st.key) != unknownKey || kindOfKey(own, st.key) != unknownKey):
		u.ignoreSetting(st, "systemd ignores this key in ["+st.section+"] too")
	case kind == unknownKey && (st.section != "Service" || !isProtection(st.key)): // a later version may enforce a protection
		u.ignoreSetting(st, fmt.Sprintf("systemd up to version %d has no such key, and ignores it too", newestSystemd))
	case st.value == "" && kind != optionalValue && kind != resettableList:
		u.ignoreSetting(st, "an empty value does not reset this key; systemd ignores it too")
	case st.key == "Unit" && u.last("Timer", "Unit") != "":
		u.ignoreSetting(st, "a timer starts only the first unit that it names; systemd ignores this one too")
	default:
		u.settings = append(u.settings, st)
	}
}

// ignoreSetting records why a setting is left out. It hides the value, which may be a password under any key.
func (u *unitFile) ignoreSetting(st setting, reason string) {
	line := quote(st.key) + "="
	if st.value != "" {
		line += "…"
	}
	u.remarks = append(u.remarks, Note{Unit: u.name, Line: line, Text: reason})
}

// effective returns the settings that count, in their order. Of a key that is no list, only the last value counts.
func (u *unitFile) effective() (list []setting) {
	for _, st := range u.settings {
		if kind := kindOfKey(st.section, st.key); st.value == "" || kind != resettableList && kind != growingList {
			list = slices.DeleteFunc(list, func(o setting) bool { return o.section == st.section && sharesList(st.key, o.key) })
		}
		if st.value != "" || st.key == "CapabilityBoundingSet" || st.key == "Delegate" { // their empty list is not the default
			list = append(list, st)
		}
	}
	return list
}

// last returns the value of a key of which only the last counts.
func (u *unitFile) last(section, key string) string {
	for _, st := range slices.Backward(u.settings) {
		if st.section == section && st.key == key {
			return st.value
		}
	}
	return ""
}

var timeSpanForm = lazyregexp.New(`^(?:infinity|(?:\s*\+?(?:[0-9]+(?:\.[0-9]+)?|\.[0-9]+)\s*` +
	`(?:[uμµm]s|[um]?sec|s|seconds?|m|min|minutes?|h|hr|hours?|d|days?|w|weeks?|M|months?|y|years?)?)+)$`)

// checkValues refuses a value that systemd cannot parse, unless a later line replaces it. Some versions of systemd ignore such a
// line, others refuse the unit, and a later one may give it a meaning.
func (u *unitFile) checkValues() error {
	for _, st := range u.effective() {
		kind, choices := kindOfKey(st.section, st.key), strings.Fields(keyChoices[st.key])
		if kind == boolean {
			choices = []string{"yes", "no"}
		}

		var want string
		switch {
		case kind == timeSpan && !timeSpanForm().MatchString(st.value):
			want = "a time such as 90s"
		case len(choices) == 0, slices.Contains(choices, st.value), choices[0] == "yes" && (isTrue(st.value) || isFalse(st.value)):
			continue
		default:
			want = "one of: " + strings.Join(choices, ", ")
		}
		return fmt.Errorf("%s: %s=%s: systemd has no such value; write %s", quote(u.name), st.key, quote(st.value), want)
	}
	return nil
}
