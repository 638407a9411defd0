package api

import (
	"fmt"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

func TestChooseSeries(t *testing.T) {
	old, fresh := topology.Lineage("").Anew(1).Fork(2), topology.Lineage("").Anew(3).Fork(4)
	lineages := map[rune]topology.Lineage{'-': "", 'o': old, 'n': fresh, 'e': old.Anew(5).Fork(6), 'r': fresh.Fork(7).Fork(8)}
	for _, c := range []struct {
		what, backups string
		present       topology.Lineage
		at            int64
		want          string // the index of the chosen backup, those of the others, and MayBeEmpty
	}{
		{"one series", "oo", old, 0, "1 [] false"},
		{"declared again, and not yet saved", "oo", fresh, 0, "1 [] false"},
		{"declared again", "oon", fresh, 0, "2 [1] true"},
		{"its home has yet to report", "-oon", "", 0, "3 [0 2] true"},
		{"started with --empty", "ooe", lineages['e'], 0, "2 [1] true"},
		{"the new data has lived", "oonn", fresh, 0, "3 [1] false"},
		{"the old data is back", "on", old.Fork(9), 0, "0 [1] false"},
		{"it has the data of another app", "or", lineages['r'], 0, "1 [0] false"},
		{"upgraded", "--n", fresh, 0, "2 [1] false"},
		{"before the deletion", "oon", fresh, 11, "1 [] false"},
		{"after the deletion", "oono", old, 12, "2 [1] false"},
	} {
		var list []Backup
		for i, r := range c.backups {
			list = append(list, Backup{ID: fmt.Sprint(i), Lineage: lineages[r], Taken: time.Unix(10+int64(i), 5)})
		}
		var at time.Time
		if c.at != 0 {
			at = time.Unix(c.at, 0)
		}
		chosen, doubt := ChooseSeries(list, c.present, at)
		var others []string
		for _, b := range doubt.Others {
			others = append(others, b.ID)
		}
		if got := fmt.Sprint(chosen[len(chosen)-1].ID, " ", others, " ", doubt.MayBeEmpty); got != c.want || len(doubt.Warnings()) != len(others) {
			t.Errorf("%s: %s, want %s", c.what, got, c.want)
		}
	}
}
