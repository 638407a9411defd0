package api

import (
	"fmt"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
)

// BackupSkew is how far the clock of a host may be ahead. A backup dated further in the future counts as misdated.
const BackupSkew = 5 * time.Minute

// BackupDoubt describes the alternatives to a chosen backup, if a copy's backups belong to several series or forks. A
// series holds the backups of a copy's data since that data last started empty. Backups made by earlier releases form a
// series of their own.
type BackupDoubt struct {
	Others []Backup `json:"others,omitempty"` // the last backup of each series or fork that is not chosen, oldest first
	// Forks has the ids of the backups in Others that belong to the chosen series, but to another fork of it.
	Forks []string `json:"forks,omitempty"`
	// MayBeEmpty warns that the chosen backup may hold no data, because a copy is backed up right after its first start. It
	// is set if that backup is the only one of its series, and an older series exists.
	MayBeEmpty bool `json:"may_be_empty,omitempty"`
}

// ChooseSeries chooses which of a copy's backups to restore. list has the backups, oldest first. The chosen backup is the
// last element of the result, after the backups from which it descends.
//
// The candidates are the last backups of all series and forks. If the time at is set, later backups are ignored. If it is
// zero, candidates that match present, the lineage of the copy's current data, are preferred. Among equally good candidates,
// the newest wins.
func ChooseSeries(list []Backup, present topology.Lineage, at time.Time) (chosen []Backup, doubt BackupDoubt) {
	list = slices.DeleteFunc(slices.Clone(list), func(b Backup) bool {
		return !at.IsZero() && b.Taken.Truncate(time.Second).After(at) // compare whole seconds, as listings of backups show them to the user
	})
	if len(list) == 0 {
		return nil, doubt
	}
	if !at.IsZero() {
		present = ""
	}

	horizon := time.Now().Add(BackupSkew)
	candidates := restoreCandidates(list, horizon)
	best := candidates[0]
	for _, b := range candidates {
		if slices.Compare(restoreRank(b, present, horizon), restoreRank(best, present, horizon)) >= 0 {
			best = b
		}
	}
	chosen = LeadingUpTo(list, best)

	for _, b := range candidates {
		origin := b.Lineage.Origin()
		if b == best {
			continue
		}
		doubt.Others = append(doubt.Others, b)
		if origin == best.Lineage.Origin() {
			doubt.Forks = append(doubt.Forks, b.ID)
			continue
		}
		// An older backup without a lineage raises no doubt: it is usually of the same data, made by an earlier release.
		if at.IsZero() && len(chosen) == 1 && best.Lineage.Young() && origin != 0 && !b.Foreign && b.Taken.Before(best.Taken) {
			doubt.MayBeEmpty = true
		}
	}
	return chosen, doubt
}

// restoreCandidates returns the last backup of each fork, in the order of list. This mesh's last backup stays a candidate
// even if another mesh's backup descends from it, as after a recovery drill.
func restoreCandidates(list []Backup, horizon time.Time) []Backup {
	own := slices.DeleteFunc(slices.Clone(list), func(b Backup) bool { return b.Foreign })
	last := slices.Concat(LastOfEachFork(own, horizon), LastOfEachFork(list, horizon))
	return slices.DeleteFunc(slices.Clone(list), func(b Backup) bool { return !slices.Contains(last, b) })
}

// restoreRank ranks a backup as a candidate for a restore. Ranks compare element by element, and higher is better.
func restoreRank(b Backup, present topology.Lineage, horizon time.Time) (rank []int) {
	for _, fits := range []bool{
		present != "" && b.Lineage.Origin() == present.Origin(),
		!b.Foreign,
		b.Lineage.Compare(present.Whole()).OneLine(),
		!b.Taken.After(horizon),
	} {
		if fits {
			rank = append(rank, 1)
		} else {
			rank = append(rank, 0)
		}
	}
	return rank
}

// LastOfEachFork returns those backups of a copy from which no other backup descends. It keeps the order of list, which
// has the oldest first. Among backups with the same lineage, or with none, it takes the last one that is not dated after
// horizon.
func LastOfEachFork(list []Backup, horizon time.Time) (last []Backup) {
	lineages := make([]topology.Lineage, len(list))
	for i, b := range list {
		lineages[i] = b.Lineage
	}

	lastOf := map[topology.Lineage]int{}
	for i, tip := range topology.Tips(lineages) {
		_, seen := lastOf[lineages[i]]
		if (tip || lineages[i] == "") && (!seen || !list[i].Taken.After(horizon)) {
			lastOf[lineages[i]] = i
		}
	}
	for i, b := range list {
		if n, ok := lastOf[b.Lineage]; ok && n == i {
			last = append(last, b)
		}
	}
	return last
}

// LeadingUpTo returns the backups in list from which last descends, followed by last.
func LeadingUpTo(list []Backup, last Backup) (line []Backup) {
	for _, b := range list {
		if b != last && !b.Taken.After(last.Taken) && (b.Lineage == last.Lineage || last.Lineage.Includes(b.Lineage)) {
			line = append(line, b)
		}
	}
	return append(line, last)
}

// SeriesOf returns the backups in list that belong to the same series as the lineage l, that is, whose data has the same
// origin.
func SeriesOf(list []Backup, l topology.Lineage) []Backup {
	return slices.DeleteFunc(slices.Clone(list), func(b Backup) bool { return b.Lineage.Origin() != l.Origin() })
}

// Warnings returns one warning for each series or fork of backups that was not chosen.
func (d BackupDoubt) Warnings() (out []string) {
	for _, b := range d.Others {
		what := "of other data under the same name"
		switch {
		case b.Foreign:
			what = "by another mesh with the same name"
		case slices.Contains(d.Forks, b.ID):
			what = "of a fork, with writes that the chosen backup lacks"
		case b.Lineage == "":
			what = "by an earlier release, which may be of other data"
		}
		out = append(out, fmt.Sprintf("%s also has backups %s; the last is of %s, and backup restore takes it with --id %s",
			clip.Text(b.Copy), what, b.Taken.UTC().Format(time.RFC3339), b.ID))
	}
	return out
}
