package troubles

import (
	"cmp"
	"slices"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/phrase"
)

const endFreezeAdvice = "End the freeze:"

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
	case c.State == topology.CopyLost || c.WaitsFor != "":
		return newRemedy("Bring host "+awaited+" back. If it is gone for good:", "remove", awaited, "--force")
	case len(f.dataAwaitedBy(st, c)) > 0 && c.Host == "" || c.DataWait != "":
		return f.remedyWithoutSavedData(st, c)
	case c.Host == "" && st.AwaitedJob != "":
		return newRemedy("It starts when job "+st.AwaitedJob+" has succeeded. See how that is:", "why", st.AwaitedJob)
	case c.NoPlace != "" && len(st.Data) > 0:
		return newRemedy("Declare the app so that its host fits, or move it with its data:", "move", c.ID, f.leastLoadedHost())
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
// start without data only if the leader has found that none exists.
func (f troubleFinder) remedyWithoutSavedData(st topology.AppStatus, c topology.CopyStatus) *remedy {
	awaited := slices.DeleteFunc(f.dataAwaitedBy(st, c), func(d awaitedData) bool { return d.Moving != nil })
	if i := slices.IndexFunc(awaited, func(d awaitedData) bool { return d.SavedOn != "" }); i >= 0 {
		d := awaited[i]
		return newRemedy("Bring host "+d.SavedOn+" back, which has saved data of "+d.Copy+". If it is gone for good:", "remove", d.SavedOn, "--force")
	}
	if len(awaited) == 0 || !awaited[0].Unsaved {
		return newRemedy(seeWhyAdvice, "why", st.App)
	}

	host := f.leastLoadedHost()
	if st.Group != nil && st.Group.To != "" { // another host would cancel the recovery of the other members
		host = st.Group.To
	}
	r := newRemedy("If you have a backup, move it with --restore. To begin without the data:", "move", awaited[0].Copy, host, "--empty")
	r.harm = topology.HarmData
	return r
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

// remedyForData returns the least harmful way to start a copy without its present data, or nil.
func (f troubleFinder) remedyForData(st topology.AppStatus, d topology.CopyData) *remedy {
	known := RemediesOf(st, d)
	switch {
	case d.Missing && (known.Rejoins || known.Client):
		known.Host = d.Host
	case known.Rejoins && known.Host == "":
		return addHostRemedy(d.Host, d.Copy)
	case known.Client:
		known.Host = f.leastLoadedHost()
	case st.Group != nil && st.Group.To != "":
		known.Host = st.Group.To
	}
	if known.Home != "" && st.ServiceName != "" && f.projectHasOtherDataOnHost(st, known.Home) {
		known.Project = st.Set
	}

	list := known.Ordered()
	if len(list) == 0 {
		return nil
	}
	best := list[0]
	return &remedy{
		advice:  "If " + best.If + ", let " + d.Copy + " " + best.DescribeWithDataAge(f.now) + ":",
		command: best.Command, harm: best.Harm, since: best.Since,
	}
}

// RemediesOf collects the recovery options for a copy whose data is unavailable, such as a mirror, a backup, or resyncing
// from its peers.
func RemediesOf(st topology.AppStatus, d topology.CopyData) state.Remedies {
	r := state.Remedies{Client: d.Client, Rejoins: st.HasQuorum()}
	_ = r.Copy.UnmarshalText([]byte(d.Copy)) // cannot fail: the leader formatted this copy id
	if !d.Missing {
		r.Home = d.Host
	}
	if d.Mirror != nil && !d.Mirror.Taken.IsZero() {
		r.Mirror, r.MirrorTaken, r.Host = true, d.Mirror.Taken, d.Mirror.Host
	}
	if d.Backup != nil && !d.Backup.Overwrites {
		r.Backup, r.BackupTaken = true, d.Backup.Taken
	}
	if d.Kept != nil {
		r.Kept = *d.Kept
		r.Kept.Copy = r.Copy
	}
	if r.Rejoins {
		r.Host = st.Quorum.Spare
	}
	return r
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

// projectHasOtherDataOnHost reports whether another app of the same project also has mirrored data on the host. If so, the
// advice is to recover the whole project with one command. Apps that are in a group with this one do not count, because they
// move with it anyway.
func (f troubleFinder) projectHasOtherDataOnHost(st topology.AppStatus, host string) bool {
	return st.Set != "" && slices.ContainsFunc(f.input.Apps, func(other topology.AppStatus) bool {
		together := other.App == st.App || st.Group != nil && slices.Contains(st.Group.Apps, other.App)
		return other.Set == st.Set && !together && slices.ContainsFunc(other.Data, func(d topology.CopyData) bool { return d.Host == host && d.Mirror != nil })
	})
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
	if st.State != topology.AppStopped && len(st.Copies) == 0 {
		return newRemedy("Give it a copy:", "scale", st.App, "1")
	}
	return newRemedy("Start it:", "start", st.App)
}

// leastLoadedHost returns the host with the fewest copies among those that accept copies, or "HOST" if there is none.
func (f troubleFinder) leastLoadedHost() string {
	name, fewest := "HOST", -1
	for _, h := range f.input.Hosts {
		if h.Status == hostAlive && !isDrainingOrDrained(h) && h.Note == "" && (fewest < 0 || h.Copies < fewest) {
			name, fewest = h.Name, h.Copies
		}
	}
	return name
}

func isDrainingOrDrained(h api.Host) bool {
	return h.Drain == topology.DrainDraining || h.Drain == topology.DrainDrained
}
