package api

import (
	"fmt"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/clip"
)

// BackupDoubt is set if a copy's backups are of several series. A series has the backups of data since
// it last began empty. Those of earlier releases are a series of their own.
type BackupDoubt struct {
	Others []Backup `json:"others,omitempty"` // the last backup of each series that is not chosen, oldest first
	// MayBeEmpty is set if the chosen backup is the only one of data that began after another series.
	// A copy is backed up right after its first start.
	MayBeEmpty bool `json:"may_be_empty,omitempty"`
}

// ChooseSeries returns the series that a restore takes from the backups of a copy, which are oldest
// first. With a time, it is that of the last backup up to then, and has no later one. Otherwise it is
// that of the copy's present data, or else that of the last backup.
func ChooseSeries(list []Backup, present topology.Lineage, at time.Time) (chosen []Backup, doubt BackupDoubt) {
	list = slices.DeleteFunc(slices.Clone(list), func(b Backup) bool {
		return !at.IsZero() && b.Taken.Truncate(time.Second).After(at) // lists show whole seconds
	})
	if len(list) == 0 {
		return nil, doubt
	}
	if chosen = SeriesOf(list, present); len(chosen) == 0 || present == "" || !at.IsZero() {
		chosen = SeriesOf(list, list[len(list)-1].Lineage)
	}
	seen := map[uint64]bool{chosen[0].Lineage.Origin(): true}
	for _, b := range slices.Backward(list) {
		if origin := b.Lineage.Origin(); !seen[origin] {
			seen[origin], doubt.Others = true, slices.Insert(doubt.Others, 0, b)
			// Backups without a lineage are mostly of the same data, before an upgrade.
			doubt.MayBeEmpty = doubt.MayBeEmpty || at.IsZero() && len(chosen) == 1 && chosen[0].Lineage.Young() && origin != 0 && b.Taken.Before(chosen[0].Taken)
		}
	}
	return chosen, doubt
}

// SeriesOf returns the backups of a list that are in the series of a lineage.
func SeriesOf(list []Backup, l topology.Lineage) []Backup {
	return slices.DeleteFunc(slices.Clone(list), func(b Backup) bool { return b.Lineage.Origin() != l.Origin() })
}

// Warnings returns one line for each other series.
func (d BackupDoubt) Warnings() (out []string) {
	for _, b := range d.Others {
		what := "of other data under the same name"
		if b.Lineage == "" {
			what = "by an earlier release, which may be of other data"
		}
		out = append(out, fmt.Sprintf("%s also has backups %s; the last is of %s, and backup restore takes it with --id %s",
			clip.Text(b.Copy), what, b.Taken.UTC().Format(time.RFC3339), b.ID))
	}
	return out
}
