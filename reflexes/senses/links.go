package senses

import (
	"slices"

	"github.com/ganglion-mesh/ganglion/reflexes"
)

// linkTable holds the state of the host's network links, and turns changes into readings. It does no I/O. It is kept
// between calls of Links.Run, so that changes in between are detected.
type linkTable struct {
	links map[int]*linkState
	named []string // names of the network links that rules refer to explicitly
	// missing holds the network links that have disappeared, but that a rule refers to by name. They are reported as down.
	missing map[string]*linkState
}

type linkState struct {
	name            string
	up              bool
	addresses       int
	hasDefaultRoute bool // a default route leads through the link
	downs           int64
	reported        bool // the link's state has been reported since the sense last started
}

// maxLinks limits how many network links are tracked.
const maxLinks = 4096

func newLinkTable() *linkTable {
	return &linkTable{links: map[int]*linkState{}, missing: map[string]*linkState{}}
}

// markAllLinksDirty marks all links to be reported again.
func (t *linkTable) markAllLinksDirty() {
	for _, l := range t.links {
		l.reported = false
	}
	for _, l := range t.missing {
		l.reported = false
	}
}

// reset forgets which links were up, so that a link that is later found down does not count as having gone down.
func (t *linkTable) reset() {
	for _, l := range t.links {
		l.up = false
	}
}

// updateLink updates the name and state of one network link. It appends a reading to dst for each value that changed.
func (t *linkTable) updateLink(index int, name string, up bool, at reflexes.Uptime, dst []reflexes.Reading) []reflexes.Reading {
	l := t.links[index]
	if l != nil && l.name != name { // rules know links by name, so treat a renamed link as a new one
		old := *l
		dst = t.removeLink(index, at, dst)
		l = t.addLink(index, name)
		l.addresses, l.hasDefaultRoute = old.addresses, old.hasDefaultRoute
	}
	if l == nil {
		if len(t.links) >= maxLinks {
			return dst
		}
		l = t.addLink(index, name)
	}

	wentDown := l.up && !up
	if wentDown {
		l.downs++
	}

	changed := l.up != up || !l.reported
	l.up = up
	if changed {
		dst = append(dst, newReading(reflexes.LinkUp, l.target(), reflexes.Bool(up), at))
	}
	if wentDown || !l.reported {
		dst = append(dst, newReading(reflexes.LinkDowns, l.target(), reflexes.Int(l.downs), at))
	}
	if !l.reported {
		dst = append(dst, l.addressCountReading(at), l.defaultRouteReading(at))
	}
	l.reported = true
	return dst
}

// addLink starts to track a network link. A link that reappears keeps its count of how often it went down.
func (t *linkTable) addLink(index int, name string) *linkState {
	l := &linkState{name: name}
	if back := t.missing[name]; back != nil {
		delete(t.missing, name)
		l.downs = back.downs
	}
	t.links[index] = l
	return l
}

// removeLink handles the disappearance of a network link, which counts as going down. If a rule refers to the link by name, it
// goes on being reported as down; otherwise its variables become unknown.
func (t *linkTable) removeLink(index int, at reflexes.Uptime, dst []reflexes.Reading) []reflexes.Reading {
	l := t.links[index]
	if l == nil {
		return dst
	}
	delete(t.links, index)
	wentDown := l.up
	if wentDown {
		l.downs++
	}

	if slices.Contains(t.named, l.name) {
		l = &linkState{name: l.name, downs: l.downs}
		t.missing[l.name] = l
		return t.reportMissingLinkAsDown(l, at, dst)
	}
	if wentDown {
		dst = append(dst,
			newReading(reflexes.LinkUp, l.target(), reflexes.Bool(false), at),
			newReading(reflexes.LinkDowns, l.target(), reflexes.Int(l.downs), at))
	}
	return append(dst, readingsForRemovedLink(l, at)...)
}

// reportMissingLinkAsDown reports a missing link as down.
func (t *linkTable) reportMissingLinkAsDown(l *linkState, at reflexes.Uptime, dst []reflexes.Reading) []reflexes.Reading {
	l.reported = true
	return append(dst,
		newReading(reflexes.LinkUp, l.target(), reflexes.Bool(false), at),
		newReading(reflexes.LinkDowns, l.target(), reflexes.Int(l.downs), at),
		l.addressCountReading(at), l.defaultRouteReading(at))
}

// setLinksNamedByRules records which network links the rules mention by name. A link that has disappeared is forgotten once
// no rule mentions it.
func (t *linkTable) setLinksNamedByRules(names []string, at reflexes.Uptime, dst []reflexes.Reading) []reflexes.Reading {
	t.named = names
	for name, l := range t.missing {
		if !slices.Contains(names, name) {
			delete(t.missing, name)
			dst = append(dst, readingsForRemovedLink(l, at)...)
		}
	}
	return dst
}

// removeAbsentLinks removes every network link whose interface index is not in the given set. If a rule mentions such a link
// by name, the link is still reported, as being down.
func (t *linkTable) removeAbsentLinks(present map[int]bool, at reflexes.Uptime, dst []reflexes.Reading) []reflexes.Reading {
	for index := range t.links {
		if !present[index] {
			dst = t.removeLink(index, at, dst)
		}
	}
	for _, l := range t.missing {
		if !l.reported {
			dst = t.reportMissingLinkAsDown(l, at, dst)
		}
	}
	return dst
}

// setAddressCounts updates the number of global addresses of each link.
func (t *linkTable) setAddressCounts(count map[int]int, at reflexes.Uptime, dst []reflexes.Reading) []reflexes.Reading {
	for index, l := range t.links {
		if l.addresses != count[index] {
			l.addresses = count[index]
			dst = append(dst, l.addressCountReading(at))
		}
	}
	return dst
}

// setDefaultRoutes updates which links have a default route.
func (t *linkTable) setDefaultRoutes(hasDefaultRoute map[int]bool, at reflexes.Uptime, dst []reflexes.Reading) []reflexes.Reading {
	for index, l := range t.links {
		if l.hasDefaultRoute != hasDefaultRoute[index] {
			l.hasDefaultRoute = hasDefaultRoute[index]
			dst = append(dst, l.defaultRouteReading(at))
		}
	}
	return dst
}

func (l *linkState) target() reflexes.Target {
	return reflexes.Target{Scope: reflexes.ScopeLink, Name: l.name}
}

func (l *linkState) addressCountReading(at reflexes.Uptime) reflexes.Reading {
	return newReading(reflexes.LinkAddresses, l.target(), reflexes.Int(int64(l.addresses)), at)
}

func (l *linkState) defaultRouteReading(at reflexes.Uptime) reflexes.Reading {
	return newReading(reflexes.LinkDefault, l.target(), reflexes.Bool(l.hasDefaultRoute), at)
}

var linkVars = []reflexes.VarID{reflexes.LinkUp, reflexes.LinkAddresses, reflexes.LinkDefault, reflexes.LinkDowns}

func readingsForRemovedLink(l *linkState, at reflexes.Uptime) []reflexes.Reading {
	return appendEmptyReadings(nil, l.target(), at, linkVars...)
}
