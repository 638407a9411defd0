package troubles

import (
	"cmp"
	"slices"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/phrase"
)

// findCordons finds the hosts that have cordoned themselves, and names the copies whose data stays on each.
func (f troubleFinder) findCordons() (out []finding) {
	for _, h := range f.input.Hosts {
		if h.Cordon == nil || isFailedAndSilent(h) {
			continue
		}
		c := *h.Cordon
		t := finding{kind: HostCordoned, hosts: []string{h.Name}, detail: c.Cause.Describe()}
		if c.Why != "" && c.Cause != topology.CordonDiskFull {
			t.detail += " (" + c.Why + ")"
		}

		switch {
		case c.Ignored != "":
			t.why = "It keeps its copies and its traffic, because " + c.Ignored + "."
		case c.Cause == topology.CordonReturning:
			t.why, t.remedy = "A host that has been cordoned again and again stays out for longer.", &remedy{advice: "It returns by itself."}
		default:
			t.why = "It gets no new copies, and its traffic is diverted."
			f.addCopiesPinnedByData(&t, h)
		}
		out = append(out, t)
	}
	return out
}

// addCopiesPinnedByData adds to a cordon finding the copies that stay on the host because their data is there. It also
// suggests the drain command that moves them. That suggestion is omitted if a copy has no other host, or if the host's
// disk or network is broken. In the last two cases, the copies get separate findings with other advice.
func (f troubleFinder) addCopiesPinnedByData(cordonFinding *finding, h api.Host) {
	var copies []string
	movable, obstacle := false, ""
	for _, st := range f.input.Apps {
		for _, id := range copiesWithDataOn(st, h.Name) {
			copies, movable = append(copies, id), movable || st.Kind != intent.KindPerHost && !st.Frozen
		}
		for _, d := range st.Data {
			if d.Host == h.Name && d.Stays != "" && obstacle == "" {
				obstacle = d.Copy + " cannot move: " + d.Stays + "."
			}
		}
	}
	if len(copies) == 0 {
		return
	}

	cordonFinding.why = phrase.JoinSentences(cordonFinding.why, phrase.List(copies)+phrase.Plural(len(copies), " stays with its data.", " stay with their data."))
	switch cause := h.Cordon.Cause; {
	case cause != topology.CordonRule && cause != topology.CordonDiskFull:
	case obstacle != "":
		cordonFinding.why = phrase.JoinSentences(cordonFinding.why, obstacle)
	case movable:
		cordonFinding.remedy = newRemedy("It returns by itself once the cause has ended. To move the data away, with a short stop of each copy:",
			"drain", h.Name, "--move-data")
		cordonFinding.remedy.harm = topology.HarmOutage
	}
}

// copiesWithDataOn returns the ids of the app's copies on the given host. It returns nil if the app has no volumes or is
// stopped.
func copiesWithDataOn(st topology.AppStatus, host string) (ids []string) {
	for _, c := range st.Copies {
		if c.Host == host && len(st.Data) > 0 && st.State != topology.AppStopped {
			ids = append(ids, c.ID)
		}
	}
	return ids
}

// hasBrokenDisk reports whether the host is cordoned for its disk. Gossip carries the cordon even while the host's
// reports hang.
func hasBrokenDisk(h api.Host) bool { return h.Cordon != nil && h.Cordon.Cause == topology.CordonDisk }

// findUnwritableData finds the copies of an app whose data is on a disk that refuses writes.
func (f troubleFinder) findUnwritableData(st topology.AppStatus) []finding {
	t := finding{kind: DataDisk, app: st.App}
	for i := 0; len(st.Data) > 0 && i < len(f.input.Hosts); i++ {
		h := &f.input.Hosts[i]
		if h.Disk == "" && !hasBrokenDisk(*h) || isFailedAndSilent(*h) || len(copiesWithDataOn(st, h.Name)) == 0 {
			continue
		}

		ids := copiesWithDataOn(st, h.Name)
		t.names, t.suspects = append(t.names, ids...), append(t.suspects, resourceRef{host: h.Name})
		if t.copy != "" {
			continue
		}
		t.copy, t.why = ids[0], "Host "+h.Name+": "+cmp.Or(h.Disk, topology.CordonDisk.Describe())+"."
		if h.DiskFull {
			t.remedy = newRemedy("Free some space or enlarge the disk. To remove the packages of earlier versions:", "artifact", "prune")
		}
	}

	if len(t.names) == 0 {
		return nil
	}
	return []finding{t}
}

// findUnreachable returns a finding if some hosts cannot connect to any copy of the app.
func (f troubleFinder) findUnreachable(st topology.AppStatus) []finding {
	if len(st.UnreachableFrom) == 0 {
		return nil
	}

	var hosts []string
	for _, c := range st.Copies {
		if c.Ready && !slices.Contains(hosts, c.Host) {
			hosts = append(hosts, c.Host)
		}
	}
	return []finding{{
		kind: AppUnreachable, app: st.App, names: st.UnreachableFrom, suspects: hostRefs(slices.Concat(hosts, st.UnreachableFrom)...),
		why: "It runs on " + phrase.List(hosts) + ", and the mesh relays no traffic through a third host.",
	}}
}
