package radix

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"
)

// Each version of a tree agrees with a map, also after later versions were made from it.
func TestTreeAgreesWithAMap(t *testing.T) {
	keys := rapid.StringOfN(rapid.RuneFrom([]rune("ab\x00")), 0, 3, -1)
	rapid.Check(t, func(t *rapid.T) {
		trees, models := []Tree[int]{{}}, []map[string]int{{}}
		for value := range rapid.IntRange(0, 30).Draw(t, "changes") {
			tree, model, key := trees[len(trees)-1], maps.Clone(models[len(models)-1]), keys.Draw(t, "key")
			if rapid.Bool().Draw(t, "delete") {
				tree = tree.Delete([]byte(key))
				delete(model, key)
			} else {
				tree, model[key] = tree.Insert([]byte(key), value), value
			}
			trees, models = append(trees, tree), append(models, model)
		}

		probe := keys.Draw(t, "probe")
		for i, tree := range trees {
			checkAgainst(t, tree, models[i], probe)
		}
	})
}

func checkAgainst(t *rapid.T, tree Tree[int], model map[string]int, probe string) {
	want, wantFound := model[probe]
	if got, found := tree.Get([]byte(probe)); got != want || found != wantFound || tree.Len() != len(model) {
		t.Fatalf("Get(%q) = %d, %v among %d keys; the map is %v", probe, got, found, tree.Len(), model)
	}

	var all, withPrefix, from []int
	sorted := slices.Sorted(maps.Keys(model))
	for _, key := range sorted {
		all = append(all, model[key])
		if strings.HasPrefix(key, probe) {
			withPrefix = append(withPrefix, model[key])
		}
		if key >= probe {
			from = append(from, model[key])
		}
	}
	if got := slices.Collect(Values(tree)); !slices.Equal(got, all) {
		t.Fatalf("Values = %v, want %v", got, all)
	}
	if got := slices.Collect(WithPrefix(tree, []byte(probe))); !slices.Equal(got, withPrefix) {
		t.Fatalf("WithPrefix(%q) = %v, want %v", probe, got, withPrefix)
	}
	if got := slices.Collect(From(tree, []byte(probe))); !slices.Equal(got, from) {
		t.Fatalf("From(%q) = %v, want %v", probe, got, from)
	}
	if key, value := First(tree); len(all) > 0 && (string(key) != sorted[0] || value != all[0]) {
		t.Fatalf("First = %q, %d; the map is %v", key, value, model)
	}
}

func TestReadsAllocateNothing(t *testing.T) {
	name, value := strings.Repeat("k", 3), 1
	tree := Tree[*int]{}.Insert([]byte(name), &value)
	allocations := testing.AllocsPerRun(10, func() {
		found, _ := tree.Get([]byte(name))
		for each := range Values(tree) {
			*each += *found
		}
	})
	if allocations > 0 {
		t.Errorf("Get and Values allocate %v times", allocations)
	}
}
