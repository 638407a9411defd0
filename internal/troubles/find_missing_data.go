package troubles

import (
	"cmp"
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/phrase"
)

// withMissingData adds to the findings about an app's copies that data is missing. An app that is down for it has one critical
// trouble already. The peers of a removed host's copy have its data, as long as they have a quorum.
func (f troubleFinder) withMissingData(st topology.AppStatus, found []finding) []finding {
	missing := slices.DeleteFunc(slices.Clone(st.Data), func(d topology.CopyData) bool {
		return !d.Missing && (!d.Stranded || st.HasQuorum()) || d.Client || !isDataInUse(st, d)
	})
	if len(missing) == 0 || slices.ContainsFunc(found, func(t finding) bool { return t.kind == AppDown }) {
		return found
	}

	d := missing[0]
	t := finding{kind: DataMissing, app: st.App, copy: d.Copy, why: "Host " + d.Host + " had it, and was removed."}
	for _, other := range missing {
		t.names = append(t.names, other.Copy)
	}
	if d.Missing {
		t.why = "The directory " + d.MissingVolume + " of " + d.Copy + " is gone from host " + d.Host + "."
	}

	i := slices.IndexFunc(st.Copies, func(c topology.CopyStatus) bool { return c.ID == d.Copy })
	switch {
	case d.Moving != nil && d.Moving.From != "":
		t.remedy = newRemedy("It gets its data on "+d.Moving.To+". The progress:", "status", st.App)
	case i >= 0 && st.Copies[i].State == topology.CopyRunning:
		t.remedy = newRemedy("Its process may still have the data. Save that before it stops. For the ways to restore it:", "volume", "list", st.App)
	case d.Missing:
		t.remedy = f.remedyForMissingData(st, d)
	case i >= 0:
		t.remedy = f.copyRemedy(st, st.Copies[i])
	default:
		t.remedy = f.remedyWithoutCopy(st, d)
	}

	// The copy that is down for its data needs no second trouble with the same remedy.
	found = slices.DeleteFunc(found, func(other finding) bool { return other.kind == AppShort && slices.Contains(t.names, other.copy) })
	return append(found, t)
}

// remedyForMissingData returns the least harmful way to start a copy whose host has lost one of its volumes.
func (f troubleFinder) remedyForMissingData(st topology.AppStatus, d topology.CopyData) *remedy {
	if r := f.remedyForData(st, d); r != nil {
		return r
	}
	files, ok := findRemedy(d, topology.RemedyFiles)
	if !ok || d.Recovery.SavedOn != "" {
		return newRemedy(seeWaysAdvice, "status", st.App)
	}
	return newRemedy("Put its files back with ganglion cp BACKUP/. "+d.Copy+":"+files.Volume+", or see "+
		phrase.FormatCommand("status", st.App)+" for other ways. Then start it on them:", "restart", d.Copy)
}

// remedyWithoutCopy returns the remedy for data of a removed host whose copy is not due to run, such as that of a job between
// two runs.
func (f troubleFinder) remedyWithoutCopy(st topology.AppStatus, d topology.CopyData) *remedy {
	awaiting := topology.CopyStatus{ID: d.Copy, State: topology.CopyLost}
	return cmp.Or(f.remedyForData(st, d), f.remedyWithoutSavedData(st, awaiting))
}
