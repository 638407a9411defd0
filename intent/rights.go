package intent

import (
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// checkRestrictions validates the dropped capabilities, the groups and the ulimits of an image.
func (r Run) checkRestrictions(f field) {
	f.at("drop_capabilities").checkCapabilities(r.DropCapabilities, AllCapabilities)

	if len(r.Groups) > maxGroups {
		f.at("groups").fail("%d groups; at most %d are allowed", len(r.Groups), maxGroups)
		return
	}
	for i, group := range r.Groups {
		if !userForm().MatchString(group) {
			f.at("groups").item(i).fail("%s is not the name or number of a group", syntax.Quote(group))
		}
	}

	if len(r.Ulimits) > len(syntax.Ulimits) {
		f.at("ulimits").fail("%d resources; Linux has %d", len(r.Ulimits), len(syntax.Ulimits))
		return
	}
	for _, name := range sortedKeys(r.Ulimits) {
		_, err := syntax.ParseUlimit(name, r.Ulimits[name])
		f.at("ulimits").key(name).failIf(err)
	}
	if _, set := r.Ulimits["nofile"]; set && r.OpenFiles != 0 {
		f.at("ulimits.nofile").fail("run.open_files sets the same limit; keep one")
	}
}

// checkCapabilities validates a list of Linux capabilities. The words in extra are accepted too.
func (f field) checkCapabilities(names []string, extra ...string) {
	for i, name := range names[:min(len(names), len(syntax.Capabilities))] {
		if _, ok := syntax.CapabilityNumber(name); ok || slices.Contains(extra, strings.ToUpper(name)) {
			continue
		}
		hint := "capabilities(7) lists them"
		if near := syntax.Nearest(strings.TrimPrefix(strings.ToUpper(name), "CAP_"), syntax.Capabilities); near != "" {
			hint = "did you mean " + syntax.Quote(near) + "?"
		}
		f.item(i).fail("%s is not a capability of Linux; %s", syntax.Quote(name), hint)
	}
	if len(names) > len(syntax.Capabilities) {
		f.fail("%d capabilities; Linux has %d", len(names), len(syntax.Capabilities))
	}
}
