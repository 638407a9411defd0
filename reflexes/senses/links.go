package senses

import (
	"slices"

	"github.com/ganglion-mesh/ganglion/reflexes"
)

// linkTable holds the state of the host's network links, and turns changes into sensor readings. It does no I/O. It is kept
// between calls of Links.Run, so that changes in between are detected.
type linkTable struct {
	links map[int]*linkState
	named []string // names of the network links that rules refer to explicitly
	// missing holds the network links that have disappeared, but that a rule refers to by name. They are reported as down.
	missing map[string]*linkState
}

type linkState struct {
	name      string
	up        bool
	addresses int
	gateway   bool // a default route leads through the link
	downs     int64
	reported  bool // the link's state has been reported since the sensor last started
}

// maxLinks limits how many network links are tracked.
const maxLinks = 4096

func newLinkTable() *linkTable {
	return &linkTable{links: map[int]*linkState{}, missing: map[string]*linkState{}}
}

// markUnreported marks all links to be reported again.
func (t *linkTable) markUnreported() {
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

// set updates the name and state of one network link. It appends a sensor reading to dst for each value that changed.
func (t *linkTable) set(index int, name string, up bool, at reflexes.Boot, to []reflexes.Fact) []reflexes.Fact {
	l := t.links[index]
	if l != nil && l.name != name { // rules know links by name, so treat a renamed link as a new one
		was := *l
		to = t.remove(index, at, to)
		l = t.add(index, name)
		l.addresses, l.gateway = was.addresses, was.gateway
	}
	if l == nil {
		if len(t.links) >= maxLinks {
			return to
		}
		l = t.add(index, name)
	}

	wentDown := l.up && !up
	if wentDown {
		l.downs++
	}

	changed := l.up != up || !l.reported
	l.up = up
	if changed {
		to = append(to, fact(reflexes.LinkUp, l.target(), reflexes.Bool(up), at))
	}
	if wentDown || !l.reported {
		to = append(to, fact(reflexes.LinkDowns, l.target(), reflexes.Int(l.downs), at))
	}
	if !l.reported {
		to = append(to, l.addressFact(at), l.gatewayFact(at))
	}
	l.reported = true
	return to
}

// add starts to track a network link. A link that reappears keeps its count of how often it went down.
func (t *linkTable) add(index int, name string) *linkState {
	l := &linkState{name: name}
	if back := t.missing[name]; back != nil {
		delete(t.missing, name)
		l.downs = back.downs
	}
	t.links[index] = l
	return l
}

// remove handles the disappearance of a network link, which counts as going down. If a rule refers to the link by name, it
// goes on being reported as down; otherwise its variables become unknown.
func (t *linkTable) remove(index int, at reflexes.Boot, to []reflexes.Fact) []reflexes.Fact {
	l := t.links[index]
	if l == nil {
		return to
	}
	delete(t.links, index)
	wentDown := l.up
	if wentDown {
		l.downs++
	}

	if slices.Contains(t.named, l.name) {
		l = &linkState{name: l.name, downs: l.downs}
		t.missing[l.name] = l
		return t.reportMissing(l, at, to)
	}
	if wentDown {
		to = append(to,
			fact(reflexes.LinkUp, l.target(), reflexes.Bool(false), at),
			fact(reflexes.LinkDowns, l.target(), reflexes.Int(l.downs), at))
	}
	return append(to, unknownLinkFacts(l, at)...)
}

// reportMissing reports a missing link as down.
func (t *linkTable) reportMissing(l *linkState, at reflexes.Boot, to []reflexes.Fact) []reflexes.Fact {
	l.reported = true
	return append(to,
		fact(reflexes.LinkUp, l.target(), reflexes.Bool(false), at),
		fact(reflexes.LinkDowns, l.target(), reflexes.Int(l.downs), at),
		l.addressFact(at), l.gatewayFact(at))
}

// setLinksNamedByRules records which network links the rules mention by name. A link that has disappeared is forgotten once
// no rule mentions it.
func (t *linkTable) setLinksNamedByRules(names []string, at reflexes.Boot, to []reflexes.Fact) []reflexes.Fact {
	t.named = names
	for name, l := range t.missing {
		if !slices.Contains(names, name) {
			delete(t.missing, name)
			to = append(to, unknownLinkFacts(l, at)...)
		}
	}
	return to
}

// removeAbsentLinks removes every network link whose interface index is not in the given set. If a rule mentions such a link
// by name, the link is still reported, as being down.
func (t *linkTable) removeAbsentLinks(present map[int]bool, at reflexes.Boot, to []reflexes.Fact) []reflexes.Fact {
	for index := range t.links {
		if !present[index] {
			to = t.remove(index, at, to)
		}
	}
	for _, l := range t.missing {
		if !l.reported {
			to = t.reportMissing(l, at, to)
		}
	}
	return to
}

// setAddressCounts updates the number of global addresses of each link.
func (t *linkTable) setAddressCounts(count map[int]int, at reflexes.Boot, to []reflexes.Fact) []reflexes.Fact {
	for index, l := range t.links {
		if l.addresses != count[index] {
			l.addresses = count[index]
			to = append(to, l.addressFact(at))
		}
	}
	return to
}

// setDefaultRoutes updates which links have a default route.
func (t *linkTable) setDefaultRoutes(through map[int]bool, at reflexes.Boot, to []reflexes.Fact) []reflexes.Fact {
	for index, l := range t.links {
		if l.gateway != through[index] {
			l.gateway = through[index]
			to = append(to, l.gatewayFact(at))
		}
	}
	return to
}

func (l *linkState) target() reflexes.Target {
	return reflexes.Target{Scope: reflexes.ScopeLink, Name: l.name}
}

func (l *linkState) addressFact(at reflexes.Boot) reflexes.Fact {
	return fact(reflexes.LinkAddresses, l.target(), reflexes.Int(int64(l.addresses)), at)
}

func (l *linkState) gatewayFact(at reflexes.Boot) reflexes.Fact {
	return fact(reflexes.LinkDefault, l.target(), reflexes.Bool(l.gateway), at)
}

var linkVars = []reflexes.VarID{reflexes.LinkUp, reflexes.LinkAddresses, reflexes.LinkDefault, reflexes.LinkDowns}

func unknownLinkFacts(l *linkState, at reflexes.Boot) []reflexes.Fact {
	return appendUnknown(nil, l.target(), at, linkVars...)
}
