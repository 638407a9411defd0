package topology

import (
	"testing"
)

func TestDataLineagesAreComparedAcrossForks(t *testing.T) {
	first := Lineage("").RestartHistory(1)
	later, long := first.Next().Next(), first.Fork(2)
	for id := range uint64(maxLineageBranches) {
		long = long.Fork(id + 3)
	}
	for _, c := range []struct {
		name string
		a, b Lineage
		want Relation
	}{
		{"one state", later, later, RelationSame},
		{"a later round", first, later, RelationOlder},
		{"an earlier round", later, first, RelationNewer},
		{"a move", later.Next(), later.AtEndOfBranch().Fork(2), RelationOlder},
		{"the source of a failover", later, later.Fork(2), RelationOlder},
		{"the home before a failover", later.Next(), later.Fork(2), RelationForked},
		{"two restores of one backup", first.Fork(2), first.Fork(3), RelationForked},
		{"an empty start", first, first.RestartHistory(2), RelationForked},
		{"declared again", first, Lineage("").RestartHistory(2), RelationUnrelated},
		{"another identity with the same timeline", first.Fork(5), Lineage("").RestartHistory(2).Fork(5), RelationUnrelated},
		{"unknown", "", "", RelationUnrelated},
		{"a dropped timeline", first.Fork(2), long, RelationForked},
		{"the first timeline stays", first, long, RelationOlder},
	} {
		if got := c.a.Compare(c.b); got != c.want {
			t.Errorf("%s: %s is %s to %s, want %s", c.name, c.a, got, c.b, c.want)
		}
	}
}

func FuzzLineage(f *testing.F) {
	for _, seed := range []string{"", "1:1.0", "1:1.ffffffff:2.3", "1", "1:01.0", "x:.", "1:1.0:"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		l := ParseLineage(text)
		if l == "" {
			return
		}
		if forked := l.Fork(7); string(l) != text || l.Compare(l) != RelationSame || ParseLineage(string(forked)) != forked || !l.Compare(forked).IsLinearHistory() {
			t.Errorf("%q is read as %q, and forks to %q", text, l, forked)
		}
	})
}
