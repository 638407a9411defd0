package senses

import (
	"testing"

	"github.com/ganglion-mesh/ganglion/reflexes"
)

// TestLinkDownWhileIdleIsNotCounted: a link that went down while no rule read the sense is reported as down,
// without an edge.
func TestLinkDownWhileIdleIsNotCounted(t *testing.T) {
	table := newLinkTable()
	table.updateLink(5, "eth0", true, 1, nil)
	table.updateLink(6, "eth1", true, 1, nil)
	table.reset()
	table.markAllLinksDirty()
	facts := table.updateLink(5, "eth0", false, 2, table.removeAbsentLinks(map[int]bool{5: true}, 2, nil))
	up, _ := last(facts, reflexes.LinkUp, "eth0")
	for _, f := range facts {
		if f.Var == reflexes.LinkDowns && f.Value.AsInt() > 0 || up != reflexes.Bool(false) {
			t.Errorf("%v", facts)
		}
	}
}

// TestAbsentLinkThatARuleNamesCountsAsDown: a link that a rule names is down while it is absent, across runs of the
// sense and renames, and keeps its counter. Other absent links are unknown.
func TestAbsentLinkThatARuleNamesCountsAsDown(t *testing.T) {
	table := newLinkTable()
	up := func(facts []reflexes.Reading, name string) reflexes.Value {
		v, _ := last(facts, reflexes.LinkUp, name)
		return v
	}
	facts := table.setLinksNamedByRules([]string{"never0", "wg0"}, 1, nil)
	facts = table.updateLink(5, "wg0", true, 1, facts)
	facts = table.updateLink(6, "eth0", true, 1, facts)
	if _, ok := last(facts, reflexes.LinkUp, "never0"); ok {
		t.Errorf("a link that this host never had: %v", facts)
	}
	facts = table.removeLink(6, 2, table.removeLink(5, 2, nil))
	if n, _ := last(facts, reflexes.LinkDowns, "wg0"); up(facts, "wg0") != reflexes.Bool(false) || n != reflexes.Int(1) || up(facts, "eth0").Known() {
		t.Errorf("both are gone: %v", facts)
	}
	table.markAllLinksDirty() // another run
	facts = table.removeAbsentLinks(map[int]bool{9: true}, 3, nil)
	if facts = table.updateLink(9, "wg0", true, 3, facts); up(facts, "wg0") != reflexes.Bool(true) {
		t.Errorf("it is back: %v", facts)
	}
	facts = table.removeAbsentLinks(map[int]bool{12: true}, 4, nil) // recreated between two listings
	if facts = table.updateLink(12, "wg0", true, 4, facts); up(facts, "wg0") != reflexes.Bool(true) || table.links[12].downs != 2 {
		t.Errorf("another one of that name: %v", facts)
	}
	table.updateLink(12, "wg1", true, 5, nil)
	if facts = table.setLinksNamedByRules(nil, 5, nil); up(facts, "wg0").Known() || len(facts) != len(linkVars) || len(table.missing) != 0 {
		t.Errorf("no rule names it any more: %v", facts)
	}
}
