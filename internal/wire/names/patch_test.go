package names

import (
	"encoding/json"
	"maps"
	"testing"

	"pgregory.net/rapid"
)

func drawTable(t *rapid.T) Table {
	table := Table{Apps: map[string]App{}}
	for _, name := range rapid.SliceOfN(rapid.SampledFrom([]string{"a", "b", "c"}), 0, 3).Draw(t, "apps") {
		a := App{Slot: rapid.IntRange(1, 2).Draw(t, "slot")}
		for n, host := range rapid.SliceOfN(rapid.SampledFrom([]string{"", "h1", "h2"}), 0, 6).Draw(t, "hosts") {
			if host != "" {
				a.Copies = append(a.Copies, Copy{N: n, Host: host})
			}
		}
		table.Apps[name] = a
	}
	return table
}

// Hosts that read at random times, with patches or without, end up with the leader's table, also
// across changes of the leader.
func TestServiceTablePatchesConverge(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		want := drawTable(t)
		journal := NewJournal("j", want)
		var tables [3]Table
		var at [3]Cursor
		t.Repeat(map[string]func(*rapid.T){
			"change": func(t *rapid.T) { want = drawTable(t); journal.Set(want) },
			"elect": func(*rapid.T) {
				journal = NewJournal(journal.Cursor().Journal+"j", want)
				journal.Remember(tables[0], at[0])
			},
			"read": func(t *rapid.T) {
				h := rapid.IntRange(0, 2).Draw(t, "host")
				var u Update
				b, _ := json.Marshal(journal.ChangesFor(ChangesRequest{At: at[h], Patch: h < 2}))
				if err := json.Unmarshal(b, &u); err != nil || h == 2 && len(u.Gone) > 0 {
					t.Fatalf("host %d gets %s, %v", h, b, err)
				}
				if tables[h], at[h] = tables[h].Apply(u), u.Cursor; !maps.EqualFunc(tables[h].Apps, want.Apps, App.equal) {
					t.Fatalf("host %d has %+v after %s, want %+v", h, tables[h], b, want)
				}
			},
		})
	})
}

func TestServiceTablePatchContainsOnlyTheChangedCopy(t *testing.T) {
	table := func(lastHost string) Table {
		copies := make([]Copy, 1000)
		for n := range copies {
			copies[n] = Copy{N: n, Host: "h1"}
		}
		copies[999].Host = lastHost
		return Table{Apps: map[string]App{"web": {Slot: 1, Copies: copies}}}
	}
	journal := NewJournal("j", table("h1"))
	at := journal.Cursor()
	journal.Set(table("h2"))
	if got := journal.ChangesFor(ChangesRequest{At: at, Patch: true}).Apps["web"].Copies; len(got) != 1 || got[0].Host != "h2" {
		t.Errorf("the patch has %d copies", len(got))
	}
}
