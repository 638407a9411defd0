package troubles

import (
	"cmp"
	"slices"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/phrase"
)

const (
	endFreezeAdvice = "End the freeze:"
	seeWaysAdvice   = "See all ways to start it:"
)

// copyRemedy returns the remedy for a copy that is not ready.
func (f troubleFinder) copyRemedy(st topology.AppStatus, c topology.CopyStatus) *remedy {
	awaited, fromData := cmp.Or(c.WaitsFor, c.Host), f.recoveryRemedy(st, c)
	switch {
	case c.WaitsFor != "" && slices.ContainsFunc(f.input.Hosts,
		func(h api.Host) bool { return h.Name == awaited && h.Status == hostAlive && isDrainingOrDrained(h) }):
		return newRemedy("Let host "+awaited+" take copies again:", "undrain", awaited)
	case st.Frozen && (c.State == topology.CopyLost && len(st.Data) == 0 || f.input.Mesh.Frozen != nil && f.input.Mesh.Frozen.Hard && c.NoPlace == ""):
		return newRemedy(endFreezeAdvice, "thaw")
	case fromData != nil:
		return fromData
	case c.Remedies != "" && !slices.ContainsFunc(f.dataAwaitedBy(st, c), func(d awaitedData) bool { return d.Recovery != nil }):
		return newRemedy(seeWaysAdvice, "status", st.App) // a leader of 0.6 gives its remedies only as text
	case c.State == topology.CopyLost || c.WaitsFor != "":
		return newRemedy("Bring host "+awaited+" back. If it is gone for good:", "remove", awaited, "--force")
	case len(f.dataAwaitedBy(st, c)) > 0 && c.Host == "" || c.DataWait != "":
		return f.remedyWithoutSavedData(st, c)
	case c.Host == "" && st.AwaitedJob != "":
		return newRemedy("It starts when job "+st.AwaitedJob+" has succeeded. See how that is:", "why", st.AwaitedJob)
	case c.NoPlace != "" && DataOf(st, c.ID).Available: // a copy that runs nowhere cannot move with its data
		return newRemedy("Make room on host "+DataOf(st, c.ID).Host+", which has its data, or declare the app so that it fits there. The copies:", "status", st.App)
	case c.NoPlace != "":
		return newRemedy("Join a host that fits, or ask for less. The copies:", "status", st.App)
	case c.State == topology.CopyFetching:
		return newRemedy("If no host has the package, apply the app again or push the package. The packages:", "artifact", "list")
	case c.State == topology.CopyFailed && !IsJob(st) && !c.OutOfMemory:
		return newRemedy("Fix the cause; then apply the app again, or run:", "restart", c.ID)
	case c.State == topology.CopyPending:
		return newRemedy(seeWhyAdvice, "why", st.App)
	}
	return remedyForExitedCopy(st.App, c)
}

// awaitedData is the data of an app, which may be another one than that of the copy that waits for it.
type awaitedData struct {
	owner topology.AppStatus
	topology.CopyData
}

// dataAwaitedBy returns the data without which a copy cannot start: first its own, and then that of the other members of its
// group. It returns nil if the copy waits for no data.
func (f troubleFinder) dataAwaitedBy(st topology.AppStatus, c topology.CopyStatus) (list []awaitedData) {
	if d := DataOf(st, c.ID); d.Copy != "" && (c.State == topology.CopyLost || c.WaitsFor != "" || c.DataWait != "" || d.Missing || d.Moving != nil) {
		list = append(list, awaitedData{st, d})
	}
	for _, other := range f.input.Apps {
		if st.Group == nil || !slices.Contains(st.Group.Apps, other.App) {
			continue
		}
		for _, d := range other.Data {
			answers := slices.ContainsFunc(f.input.Hosts, func(h api.Host) bool { return h.Name == d.Host && h.Status == hostAlive })
			if d.Copy != c.ID && (d.Missing || !answers) {
				list = append(list, awaitedData{other, d})
			}
		}
	}
	return list
}

// remedyWithoutSavedData returns the remedy for a copy whose data has no mirror, backup or kept data in reach. It advises a
// start without data only if the leader does.
func (f troubleFinder) remedyWithoutSavedData(st topology.AppStatus, c topology.CopyStatus) *remedy {
	awaited := slices.DeleteFunc(f.dataAwaitedBy(st, c), func(d awaitedData) bool { return d.Moving != nil || d.Recovery == nil })
	if i := slices.IndexFunc(awaited, func(d awaitedData) bool { return d.Recovery.SavedOn != "" }); i >= 0 {
		host := awaited[i].Recovery.SavedOn
		return newRemedy("Bring host "+host+" back, which has saved data of "+awaited[i].Copy+". If it is gone for good:", "remove", host, "--force")
	}
	for _, d := range awaited {
		if empty, ok := findRemedy(d.CopyData, topology.RemedyEmpty); ok {
			return remedyOfLeader("If you have a backup, move it with --restore. To begin without the data:", empty)
		}
	}
	return newRemedy(seeWhyAdvice, "why", st.App)
}

// findRemedy returns the leader's remedy with an action for some data, and reports whether there is one.
func findRemedy(d topology.CopyData, action topology.RemedyAction) (topology.Remedy, bool) {
	if d.Recovery != nil {
		for _, r := range d.Recovery.Remedies {
			if r.Action == action {
				return r, true
			}
		}
	}
	return topology.Remedy{}, false
}

// remedyOfLeader returns a remedy that the leader has computed, after the sentence that introduces it.
func remedyOfLeader(advice string, r topology.Remedy) *remedy {
	return &remedy{advice: advice, command: r.Command(), harm: r.Harm(), since: r.Since}
}

// recoveryRemedy returns the remedy for a copy that waits for the host that has its data, or that of its group. It returns nil
// if there is no other data to start from.
func (f troubleFinder) recoveryRemedy(st topology.AppStatus, c topology.CopyStatus) (progress *remedy) {
	waitsForUser := false
	for _, d := range f.dataAwaitedBy(st, c) {
		switch {
		case d.Moving == nil:
			if r := f.remedyForData(d.owner, d.CopyData); r != nil {
				return r
			}
			if d.Missing && c.State == topology.CopyFailed && progress == nil {
				progress = f.remedyForMissingData(d.owner, d.CopyData)
				continue
			}
			waitsForUser = true
		case d.Moving.From != "":
			progress = newRemedy("It gets its data on "+d.Moving.To+". The progress:", "status", st.App)
		}
	}
	if waitsForUser {
		return nil
	}
	return progress
}

// remedyForData returns the least harmful way to start a copy from other data than its present one, or says why no host
// can take the copy. It returns nil if the leader knows no such data.
func (f troubleFinder) remedyForData(st topology.AppStatus, d topology.CopyData) *remedy {
	if d.Recovery == nil || st.Kind == intent.KindPerHost && d.Recovery.NoHost != "" && !d.Stranded { // the copy belongs to its host
		return nil
	}
	condition := "If host " + d.Host + " does not come back"
	if d.Missing {
		condition = "If you cannot put its files back"
	}

	list, noHost := d.Recovery.Remedies, "No host can take "+d.Copy+": "+d.Recovery.NoHost+". "
	switch {
	case d.Recovery.NoHost != "" && len(list) > 0:
		return remedyOfLeader(noHost+condition+", "+list[0].Effect()+":", list[0])
	case d.Recovery.NoHost != "" && st.HasQuorum():
		return addHostRemedy(d.Host, d.Copy)
	case d.Recovery.NoHost != "":
		return newRemedy(noHost+condition+", make room on a host or add one. The hosts:", "hosts")
	case len(list) == 0 || list[0].Harm() == topology.HarmData:
		return nil
	}

	best, age := list[0], ""
	if !best.Since.IsZero() {
		age = " (" + state.Ago(f.now.Sub(best.Since)) + ")"
	}
	return remedyOfLeader(condition+", let "+best.Copy.String()+" "+best.Effect()+age+":", best)
}

// addHostRemedy advises the user to add a host. It applies when a lost host ran members of a clustered app, and no remaining
// host can take them.
func addHostRemedy(lost string, members ...string) *remedy {
	return newRemedy("If host "+lost+" does not come back, add a host for "+phrase.List(members)+":", "add", "NEW-HOST")
}

// lostHostRemedy returns the best advice for a lost host, or nil to use the default in Table. If an app is down because its
// data was on that host, recovering the app comes first. Merely removing the host would leave it down.
func (f troubleFinder) lostHostRemedy(host string) *remedy {
	for _, st := range f.input.Apps {
		for _, c := range st.Copies {
			waits := slices.ContainsFunc(f.dataAwaitedBy(st, c), func(d awaitedData) bool { return d.Host == host })
			if r := f.recoveryRemedy(st, c); r != nil && st.Ready == 0 && waits {
				return r
			}
		}
	}
	return f.replaceMembersRemedy(host)
}

// replaceMembersRemedy advises how to replace the members of clustered apps that ran on a lost host. The replacements start
// empty and resync from their peers. It returns nil if the host ran no such member.
func (f troubleFinder) replaceMembersRemedy(host string) *remedy {
	var members, withoutSpareHost []string
	for _, st := range f.input.Apps {
		for _, d := range st.Data {
			if d.Host != host || !st.HasQuorum() || !slices.ContainsFunc(st.Copies, func(c topology.CopyStatus) bool { return c.ID == d.Copy }) {
				continue
			}
			if members = append(members, d.Copy); st.Quorum.Spare == "" {
				withoutSpareHost = append(withoutSpareHost, d.Copy)
			}
		}
	}

	switch {
	case len(members) == 0:
		return nil
	case len(withoutSpareHost) > 0:
		return addHostRemedy(host, withoutSpareHost...)
	}
	return newRemedy("Bring it back. If it is gone for good, remove it, and let "+phrase.List(members)+" start empty and get the data from "+
		phrase.Plural(len(members), "its", "their")+" peers:", "remove", host, "--force", "--replace")
}

// appOrProjectToRollBack returns the argument of ganglion rollback for the app's last release: the app's name, or "PROJECT/" if
// other apps of its project were updated together with it.
func (f troubleFinder) appOrProjectToRollBack(st topology.AppStatus) string {
	if st.Set != "" && slices.ContainsFunc(f.input.Apps, func(other topology.AppStatus) bool {
		return other.App != st.App && other.Set == st.Set && other.Rollout.Started == st.Rollout.Started
	}) {
		return st.Set + "/"
	}
	return st.App
}

// remedyForExitedCopy returns the remedy for a copy whose program has ended or fails its checks.
func remedyForExitedCopy(app string, c topology.CopyStatus) *remedy {
	switch {
	case c.OutOfMemory && c.MemoryLimit > 0:
		return newRemedy("Raise resources.memory or memory_limit, or let the program use less. Its declaration:", "show", app)
	case c.OutOfMemory:
		return newRemedy("Host "+c.Host+" had no memory left. Give its apps resources.memory, or join a host. The hosts:", "hosts")
	}
	return newRemedy("Read its output:", "logs", c.ID)
}

// remedyForStoppedApp returns the remedy for an app of which a user has stopped or removed all copies.
func remedyForStoppedApp(st topology.AppStatus) *remedy {
	switch {
	case st.AwaitsData: // no action: one click must not start an app without its files
		return &remedy{advice: "Finish apply --copy-data. To run it without its files:", command: phrase.FormatCommand("start", st.App)}
	case st.State == topology.AppStopped || len(st.Copies) > 0:
		return newRemedy("Start it:", "start", st.App)
	case st.Live != nil && !st.Live.Paused:
		return newRemedy("Live program "+st.Live.Set+" gives it no copy. See its decisions:", "live", "show", st.Live.Set)
	case st.Kind == intent.KindPerHost:
		return newRemedy("No host takes a copy. Compare its place block with the hosts:", "hosts", "-o", "wide")
	}
	return newRemedy("Give it a copy:", "scale", st.App, "1")
}

func isDrainingOrDrained(h api.Host) bool {
	return h.Drain == topology.DrainDraining || h.Drain == topology.DrainDrained
}
