package intent

import "github.com/ganglion-mesh/ganglion/internal/spec/syntax"

// Warnings lists settings that are valid but are probably mistakes. The declarations must have passed Validate.
func (in Intents) Warnings() []Problem {
	var out []Problem
	for i, a := range in.Apps {
		var s problemCollector
		warnIfGraceExceedsDeadline(s.rootFieldPath(), a.WithDefaults())
		warnOfUnusableAddresses(s.rootFieldPath(), a)
		warnIfErrorRateUnused(s.rootFieldPath(), a)
		warnIfStartFirstIgnored(s.rootFieldPath(), a)
		out = append(out, withPathPrefix(appPath(i, a), s.problems)...)
	}
	return out
}

// warnIfGraceExceedsDeadline warns of a check whose grace period is longer than both update.deadline and the default grace.
func warnIfGraceExceedsDeadline(f field, a App) {
	if a.Once || a.Schedule != "" {
		return // update.deadline does not apply to jobs
	}
	usual := Check{}.withDefaults("").Grace
	for i, c := range a.Checks {
		if c.Type != CheckProcess && c.Grace > max(usual, a.Update.Deadline) {
			f.at("checks").item(i).at("grace").fail("%v is longer than update.deadline (%v), at which a copy that is not ready has failed; raise update.deadline",
				c.Grace, a.Update.Deadline)
		}
	}
}

// warnOfUnusableAddresses warns of published ports and address placeholders that cannot work for a copy
// that is not on the host's network.
func warnOfUnusableAddresses(f field, a App) {
	if a.Run.HostNetwork() {
		return
	}
	for _, name := range sortedKeys(a.Ports) {
		if a.Ports[name].Publish != "" && Internal(a.Networks) {
			f.at("ports").key(name).at("publish").fail("the port is not published, because all networks of the app are internal; add network %q {}", DefaultNetwork)
		}
	}

	if a.Run.Network == NetworkNone {
		a.eachReference(func(at field, ref syntax.Reference) {
			at.fail("%v cannot be reached with network = %q; write network = %q", ref, NetworkNone, NetworkOwn)
		}, f)
	}

	for _, p := range a.Ports {
		if p.Publish != "" {
			return // with a published port, ${host.addr} may rightly be used to advertise it
		}
	}
	a.eachPlaceholder(syntax.PlaceholderHostAddr, f, func(at field, _ string) {
		at.fail("${host.addr} is not an address of a copy with network = %q; to listen, use 0.0.0.0", a.Run.Network)
	})
}
