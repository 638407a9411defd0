package series

import (
	"fmt"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

func TestChooseBackupSeriesForRestore(t *testing.T) {
	old, fresh := topology.Lineage("").RestartHistory(1).Fork(2), topology.Lineage("").RestartHistory(3).Fork(4)
	lineages := map[rune]topology.Lineage{'-': "", 'o': old, 'n': fresh, 'e': old.RestartHistory(5).Fork(6), 'r': fresh.Fork(7).Fork(8)}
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
		var list []api.Backup
		for i, r := range c.backups {
			list = append(list, api.Backup{ID: fmt.Sprint(i), Lineage: lineages[r], Taken: time.Unix(10+int64(i), 5)})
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

func TestRestorePicksNewestBackupAndListsDivergedOnes(t *testing.T) {
	base := topology.Lineage("").RestartHistory(1).Fork(2)
	putBack, now := base.Fork(3), time.Now()
	backups := map[rune]api.Backup{
		'a': {Lineage: base, Taken: now.Add(-3 * time.Hour)},
		'b': {Lineage: base.Next(), Taken: now.Add(-2 * time.Hour)},
		'd': {Lineage: base.Next().Fork(7), Taken: now, Foreign: true},
		'f': {Lineage: putBack, Taken: now.Add(-time.Hour)},
		'p': {Lineage: base.Next().Next(), Taken: now.AddDate(-20, 0, 0)},
		'u': {Lineage: base, Taken: now.AddDate(1, 0, 0)},
		'v': {Lineage: base.Next(), Taken: now.AddDate(1, 0, 0)},
		'x': {Lineage: topology.Lineage("").RestartHistory(9), Taken: now, Foreign: true},
	}
	for _, c := range []struct {
		what, backups string
		present       topology.Lineage
		want          string // the chosen backup, and the forks
	}{
		{"a disk was put back", "ab", putBack, "b []"},
		{"and was backed up", "abf", putBack, "f [b]"},
		{"the right data is back", "abf", base.Next().Fork(4), "b [f]"},
		{"an old backup is dated in the future", "abu", base, "b []"},
		{"so is one of the same data", "abv", base, "b []"},
		{"the clock was set back", "pab", base, "p []"},
		{"a drill has gone on from the last backup", "abd", base, "b [d]"},
		{"another mesh, and new data", "abx", topology.Lineage("").RestartHistory(5), "b []"},
	} {
		var list []api.Backup
		for _, r := range c.backups {
			list = append(list, backups[r])
			list[len(list)-1].ID = string(r)
		}
		chosen, doubt := ChooseSeries(list, c.present, time.Time{})
		if got := fmt.Sprint(chosen[len(chosen)-1].ID, " ", doubt.Forks); got != c.want {
			t.Errorf("%s: %s, want %s", c.what, got, c.want)
		}
	}
}
