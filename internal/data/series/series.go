// Package series sorts the backups of a copy into series, and chooses the backup for a restore.
package series

import (
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// ChooseSeries picks the backup to restore from a copy's backups, which must be sorted oldest first. It returns the earlier
// backups of the same lineage, with the picked backup as the last element.
//
// The candidates are the newest backups of each lineage. For a point-in-time restore, pass a nonzero time; later
// backups are then ignored. Otherwise, a backup that shares its lineage with the copy's current data is preferred. Ties go
// to the newest backup.
func ChooseSeries(list []api.Backup, present topology.Lineage, at time.Time) (chosen []api.Backup, doubt api.BackupDoubt) {
	list = slices.DeleteFunc(slices.Clone(list), func(b api.Backup) bool {
		return !at.IsZero() && b.Taken.Truncate(time.Second).After(at) // compare whole seconds, as listings of backups show them to the user
	})
	if len(list) == 0 {
		return nil, doubt
	}
	if !at.IsZero() {
		present = ""
	}

	horizon := time.Now().Add(ClockSkew)
	candidates := findRestoreCandidates(list, horizon)
	best := candidates[0]
	for _, b := range candidates {
		if slices.Compare(rankBackupForRestore(b, present, horizon), rankBackupForRestore(best, present, horizon)) >= 0 {
			best = b
		}
	}
	chosen = LeadingUpTo(list, best)

	for _, b := range candidates {
		origin := b.Lineage.FirstBranchID()
		if b == best {
			continue
		}
		doubt.Others = append(doubt.Others, b)
		if origin == best.Lineage.FirstBranchID() {
			doubt.Forks = append(doubt.Forks, b.ID)
			continue
		}
		// Warn if the chosen backup is the first of a new, possibly empty volume, while backups of older data exist. Backups
		// without a recorded lineage do not count: they come from an earlier release, and usually hold the same data.
		if at.IsZero() && len(chosen) == 1 && best.Lineage.HasOnlyInitialBranches() && origin != 0 && !b.Foreign && b.Taken.Before(best.Taken) {
			doubt.MayBeEmpty = true
		}
	}
	return chosen, doubt
}

// findRestoreCandidates returns the newest backup of each branch of a copy's lineage, in input order. This mesh's own
// newest backups always qualify. That matters after a recovery drill, in which a second mesh restores the data and adds
// newer backups.
func findRestoreCandidates(backups []api.Backup, latestValidTime time.Time) []api.Backup {
	fromThisMesh := slices.DeleteFunc(slices.Clone(backups), func(b api.Backup) bool { return b.Foreign })
	last := slices.Concat(LastOfEachFork(fromThisMesh, latestValidTime), LastOfEachFork(backups, latestValidTime))
	return slices.DeleteFunc(slices.Clone(backups), func(b api.Backup) bool { return !slices.Contains(last, b) })
}

// rankBackupForRestore ranks a backup as a candidate for a restore. Ranks compare element by element, and higher is better.
func rankBackupForRestore(b api.Backup, currentHistory topology.Lineage, latestValidTime time.Time) (rank []int) {
	for _, fits := range []bool{
		currentHistory != "" && b.Lineage.FirstBranchID() == currentHistory.FirstBranchID(),
		!b.Foreign,
		b.Lineage.Compare(currentHistory.AtEndOfBranch()).IsLinearHistory(),
		!b.Taken.After(latestValidTime),
	} {
		if fits {
			rank = append(rank, 1)
		} else {
			rank = append(rank, 0)
		}
	}
	return rank
}

// LastOfEachFork returns the newest backup of each branch of a copy's lineage, like the branch heads in git. Input and
// output are sorted oldest first. If the lineage cannot order some backups, the latest one wins. Timestamps beyond the given
// horizon are taken for clock errors, and lose such a tie.
func LastOfEachFork(list []api.Backup, horizon time.Time) (last []api.Backup) {
	lineages := make([]topology.Lineage, len(list))
	for i, b := range list {
		lineages[i] = b.Lineage
	}

	lastOf := map[topology.Lineage]int{}
	for i, tip := range topology.MarkLatestDataVersions(lineages) {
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

// LeadingUpTo returns the history of the given backup: the earlier backups of the same data, and then the backup itself.
func LeadingUpTo(list []api.Backup, last api.Backup) (line []api.Backup) {
	for _, b := range list {
		if b != last && !b.Taken.After(last.Taken) && (b.Lineage == last.Lineage || last.Lineage.HasAllWritesOf(b.Lineage)) {
			line = append(line, b)
		}
	}
	return append(line, last)
}

// ClockSkew is how far the clock of a host may be ahead. A backup dated further in the future counts as misdated.
const ClockSkew = 5 * time.Minute
