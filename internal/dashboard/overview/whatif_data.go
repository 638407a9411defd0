package overview

import (
	"fmt"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/phrase"
)

// DataLoss is what the loss of hosts would do to the data of one copy.
type DataLoss struct {
	Copy string `json:"copy"`
	Home string `json:"home"`
	// HomeLost says that the host with the copy's data would be lost. If false, the copy would keep its data and lose only
	// its last mirror.
	HomeLost bool `json:"home_lost"`
	// Holder is the host with the newest remaining mirror, or empty if none would remain. MayLoseMS is how many milliseconds
	// of the latest writes that mirror may lack.
	Holder    string    `json:"holder,omitempty"`
	MayLoseMS int64     `json:"may_lose_ms,omitempty"`
	Backup    time.Time `json:"backup,omitzero"`     // the point in time that the last backup would restore
	StartsOn  string    `json:"starts_on,omitempty"` // where the copy would start by itself
	Text      string    `json:"text"`
	Command   string    `json:"command,omitempty"` // the command that would start the copy; shown after Text
}

// dataLosses lists the copies that would lose their home (the host with their data), and then those that would lose their
// last mirror.
func dataLosses(apps []topology.AppStatus, lost []string, p topology.Preview, planned map[string]PredictedCopyOutcome, now time.Time) []DataLoss {
	unavailableHosts := slices.Clone(lost)
	for _, h := range p.Capacity {
		if h.State == state.CapacityLost {
			unavailableHosts = append(unavailableHosts, h.Host)
		}
	}

	var homes, mirrors []DataLoss
	for _, st := range apps {
		for _, d := range st.Data {
			left, gone := mirrorsAfterHostLoss(d, lost, unavailableHosts)
			switch {
			case slices.Contains(lost, d.Host) && (d.Client || st.Quorum != nil && countReadyOutsideHosts(st, lost...) >= st.Quorum.MinReady):
				homes = append(homes, describeRedundantCopyLoss(d, p.Recoveries[d.Copy]))
			case slices.Contains(lost, d.Host):
				homes = append(homes, describeDataHostLoss(d, left, gone, planned[d.Copy].To, p.Recoveries[d.Copy], now))
			case len(gone) > 0 && left.Host == "":
				text := fmt.Sprintf("%s %s of %s.", phrase.FormatHostList(gone), phrase.Plural(len(gone), "holds the only mirror", "hold the only mirrors"), d.Copy)
				mirrors = append(mirrors, DataLoss{Copy: d.Copy, Home: d.Host, Backup: lastBackup(d), Text: text})
			}
		}
	}
	return append(homes, mirrors...)
}

// mirrorsAfterHostLoss works out what the failure of some hosts would do to a copy's mirrors. It returns the newest complete
// mirror that would survive, and the hosts whose mirrors would be lost. The unavailableHosts list must hold the failing
// hosts plus those that are down already. A mirror on the copy's own host is ignored.
func mirrorsAfterHostLoss(d topology.CopyData, failingHosts, unavailableHosts []string) (newest topology.HolderStatus, gone []string) {
	if d.Mirror == nil {
		return newest, nil
	}
	for _, h := range d.Mirror.Holders {
		switch {
		case h.Taken.IsZero() || h.Host == d.Host:
		case slices.Contains(failingHosts, h.Host):
			gone = append(gone, h.Host)
		case !slices.Contains(unavailableHosts, h.Host) && h.Taken.After(newest.Taken):
			newest = h
		}
	}
	return newest, gone
}

// describeRedundantCopyLoss describes a copy that would lose its host but no data, because its peers or another app have the data too.
func describeRedundantCopyLoss(d topology.CopyData, recovery topology.Recovery) DataLoss {
	l := DataLoss{Copy: d.Copy, Home: d.Host, HomeLost: true, Backup: lastBackup(d)}
	l.Text = d.Copy + " would wait for " + d.Host + ", and no write would be lost."
	return withRemedy(l, recovery)
}

// describeDataHostLoss describes a copy that would lose the host with its data. newHost is where the copy would be restarted
// automatically, or empty if it would not be.
func describeDataHostLoss(
	d topology.CopyData, survivingMirror topology.HolderStatus, lostHolders []string, newHost string, recovery topology.Recovery, now time.Time,
) DataLoss {
	l := DataLoss{Copy: d.Copy, Home: d.Host, HomeLost: true, Holder: survivingMirror.Host, Backup: lastBackup(d)}
	hasMirror, hasBackup := l.Holder != "", !l.Backup.IsZero() && !d.Backup.Overwrites
	if hasMirror {
		l.MayLoseMS = d.Mirror.MayLoseMS + max(0, d.Mirror.Taken.Sub(survivingMirror.Taken).Milliseconds())
	}

	prefersBackup := len(recovery.Remedies) > 0 && recovery.Remedies[0].Action == topology.RemedyBackup
	switch loses := d.Copy + " would lose up to " + formatRoundedUp(l.MayLoseMS) + " of writes. "; {
	case hasMirror && newHost != "":
		l.StartsOn, l.Text = newHost, loses+"It would start by itself on "+newHost+", from its mirror, after lost_after."
		return l
	case hasMirror && !prefersBackup:
		l.Text = loses + "It would wait for " + d.Host + "."
		return withRemedy(l, recovery)
	case hasMirror:
		l.Text = d.Copy + " would wait for " + d.Host + ", and its mirror on " + l.Holder + " is older than its backup."
	case d.Mirror == nil:
		l.Text = d.Copy + " has no mirror: its data is only on " + d.Host + "."
	case len(lostHolders) > 0:
		l.Text = d.Copy + " would lose its data on " + d.Host + " and its " +
			phrase.Plural(len(lostHolders), "mirror", "mirrors") + " on " + phrase.List(lostHolders) + "."
	default:
		l.Text = d.Copy + " has no mirror on another host that answers."
	}

	switch {
	case hasBackup:
		l.Text += " Its last backup in " + d.Backup.Target + " was taken " + state.Ago(now.Sub(l.Backup)) + "."
	case d.Backup != nil && !d.Backup.Overwrites:
		l.Text += " No backup of it in " + d.Backup.Target + " is known."
		return l
	}
	return withRemedy(l, recovery)
}

// withRemedy adds the leader's first remedy to a loss, or why no host could take the copy. A leader of 0.6 gives neither, nor
// does one that predicts the loss of the quorum.
func withRemedy(l DataLoss, recovery topology.Recovery) DataLoss {
	if recovery.NoHost != "" {
		l.Text += " No host could take it: " + recovery.NoHost + "."
	}
	if len(recovery.Remedies) == 0 {
		return l
	}

	best := recovery.Remedies[0]
	l.Command = best.Command()
	switch {
	case best.Action == topology.RemedyUndrain:
		l.Text += " To " + best.Effect() + ":"
	case best.Copy.String() != l.Copy:
		l.Text += " To let " + best.Copy.String() + " of its group " + best.Effect() + ":"
	case best.Action == topology.RemedyMirror && best.Project != "": // the time of today's mirror says nothing about a later loss
		l.Text += " To start its project from the mirrors:"
	case best.Action == topology.RemedyMirror:
		l.Text += " To start it from its mirror:"
	case best.Action == topology.RemedyBackup:
		l.Text += " To restore it, without the later writes:"
	default:
		l.Text += " To let it " + best.Effect() + ":"
	}
	return l
}

func lastBackup(d topology.CopyData) time.Time {
	if d.Backup == nil {
		return time.Time{}
	}
	return d.Backup.Taken
}

// formatRoundedUp formats milliseconds in one unit, such as "40 s", rounded up.
func formatRoundedUp(ms int64) string {
	span, unit, name := time.Duration(ms)*time.Millisecond, time.Second, "s"
	switch {
	case span > 2*time.Hour:
		unit, name = time.Hour, "h"
	case span > 2*time.Minute:
		unit, name = time.Minute, "min"
	}
	return fmt.Sprint(int64((span+unit-1)/unit), " ", name)
}
