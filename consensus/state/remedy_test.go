package state

import (
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

func TestDataRecoveryOptionsAreOrderedByLeastDataLoss(t *testing.T) {
	noon := time.Date(2027, 1, 1, 12, 0, 0, 0, time.UTC)
	kept := func(r topology.Relation, age time.Duration) topology.KeptData {
		return topology.KeptData{ID: "0123456789", Host: "h3", Relation: r, Written: noon.Add(-age)}
	}
	all := Remedies{
		Copy: topology.CopyKey{App: "db"}, Host: "h2", Mirror: true, MirrorTaken: noon.Add(-time.Hour),
		Backup: true, BackupTaken: noon.Add(-time.Minute), Empty: true,
	}
	for name, c := range map[string]struct {
		change func(*Remedies)
		want   string
	}{
		"a backup is newer than the mirror": {func(*Remedies) {}, "backup mirror"},
		"no backup is known":                {func(r *Remedies) { r.BackupTaken, r.Kept = time.Time{}, kept(topology.RelationOlder, 99*time.Hour) }, "mirror backup keeps"},
		"kept data is the newest":           {func(r *Remedies) { r.Kept = kept(topology.RelationOlder, 0) }, "keeps backup mirror"},
		"kept data is of another fork":      {func(r *Remedies) { r.Kept = kept(topology.RelationForked, 0) }, "backup mirror keeps"},
		"kept data is of a deleted app":     {func(r *Remedies) { r.Kept = kept(topology.RelationUnrelated, 0) }, "backup mirror"},
		"nothing is saved":                  {func(r *Remedies) { r.Mirror, r.Backup, r.Kept = false, false, kept(topology.RelationUnrelated, 0) }, "data"},
		"the holder is off":                 {func(r *Remedies) { r.Mirror, r.Backup, r.Away = false, false, "h3" }, ""},
		"its peers have a quorum":           {func(r *Remedies) { r.Rejoins = true }, "peers"},
		"it dumps another app":              {func(r *Remedies) { r.Client = true }, "own"},
	} {
		r := all
		c.change(&r)
		var got []string
		for _, remedy := range r.Ordered() {
			does, _, _ := strings.Cut(remedy.Does, " (")
			got = append(got, does[strings.LastIndex(does, " ")+1:])
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("%s: the order is %q, want %q", name, got, c.want)
		}
	}

	if got := (Remedies{Kept: kept(topology.RelationForked, 0)}).String(); !strings.Contains(got, "a fork that ended 2027-01-01 12:00:00 UTC") {
		t.Errorf("a fork is offered without its age: %s", got)
	}

	const want = "start from its backup, without the writes since 2027-01-01 11:59:00 UTC"
	if first := all.Ordered()[0]; first.DescribeEffect() != want || first.DescribeWithDataAge(noon) != want+" ("+Ago(time.Minute)+")" {
		t.Errorf("the first remedy says %q", first.DescribeWithDataAge(noon))
	}
}
