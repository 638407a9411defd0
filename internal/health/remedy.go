package health

import (
	"cmp"
	"slices"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

const endFreeze = "End the freeze:"

// copyRemedy returns the remedy for a copy that is not ready.
func (f finder) copyRemedy(st topology.AppStatus, c topology.CopyStatus) *remedy {
	awaited, fromData := cmp.Or(c.WaitsFor, c.Host), recovery(st, c)
	switch {
	case c.WaitsFor != "" && slices.ContainsFunc(f.in.Hosts, func(h api.Host) bool { return h.Name == awaited && h.Status == hostAlive && drained(h) }):
		return advise("Let host "+awaited+" take copies again:", "undrain", awaited)
	case st.Frozen && (c.State == topology.CopyLost && len(st.Data) == 0 || f.in.Mesh.Frozen != nil && f.in.Mesh.Frozen.Hard && c.NoPlace == ""):
		return advise(endFreeze, "thaw")
	case fromData != nil:
		return fromData
	case c.State == topology.CopyLost || c.WaitsFor != "":
		return advise("Bring host "+awaited+" back. If it is gone for good:", "remove", awaited, "--force")
	case c.DataWait != "":
		return advise("If you have a backup, move it with --restore. To begin without the data:", "move", c.ID, f.anyHost(), "--empty")
	case c.Host == "" && st.AwaitedJob != "":
		return advise("It starts when job "+st.AwaitedJob+" has succeeded. See how that is:", "why", st.AwaitedJob)
	case c.NoPlace != "" && len(st.Data) > 0:
		return advise("Declare the app so that its host fits, or move it with its data:", "move", c.ID, f.anyHost())
	case c.NoPlace != "":
		return advise("Join a host that fits, or ask for less. The copies:", "status", st.App)
	case c.State == topology.CopyFetching:
		return advise("If no host has the package, apply the app again or push the package. The packages:", "artifact", "list")
	case c.State == topology.CopyFailed && !IsJob(st) && !c.OutOfMemory:
		return advise("Mend the cause; then apply the app again, or run:", "restart", c.ID)
	case c.State == topology.CopyPending:
		return advise(seeWhy, "why", st.App)
	}
	return exitRemedy(st.App, c)
}

// recovery returns the remedy for a copy that waits for its home, or nil if it has no data to start from.
func recovery(st topology.AppStatus, c topology.CopyStatus) *remedy {
	d := DataOf(st, c.ID)
	unless := "If host " + d.Host + " does not come back, start it from "
	if d.Missing {
		unless = "If you cannot put its files back, start it from "
	}
	switch {
	case d.Moving != nil && d.Moving.From != "":
		return advise("It gets its data on "+d.Moving.To+". The progress:", "status", st.App)
	case d.Moving != nil, c.State != topology.CopyLost && c.WaitsFor == "" && c.DataWait == "" && !d.Missing:
	case d.Mirror != nil && !d.Mirror.Taken.IsZero():
		return advise(unless+"its mirror, without the later writes:", "move", c.ID, d.Mirror.Host, "--from-mirror")
	case d.Backup != nil:
		return advise(unless+"its last backup, without the later writes:", "backup", "restore", c.ID)
	case d.Kept != nil:
		return advise(unless+"the data that host "+d.Kept.Host+" keeps:", "volume", "restore", c.ID, d.Kept.ID)
	}
	return nil
}

// exitRemedy returns the remedy for a copy whose program has ended or fails its checks.
func exitRemedy(app string, c topology.CopyStatus) *remedy {
	switch {
	case c.OutOfMemory && c.MemoryLimit > 0:
		return advise("Raise resources.memory or memory_limit, or let the program use less. Its declaration:", "show", app)
	case c.OutOfMemory:
		return advise("Host "+c.Host+" had no memory left. Give its apps resources.memory, or join a host. The hosts:", "hosts")
	}
	return advise("Read its output:", "logs", c.ID)
}

// startRemedy returns the remedy for an app of which a user has stopped or removed all copies.
func startRemedy(st topology.AppStatus) *remedy {
	if st.State != topology.AppStopped && len(st.Copies) == 0 {
		return advise("Give it a copy:", "scale", st.App, "1")
	}
	return advise("Start it:", "start", st.App)
}

// anyHost returns the host with the fewest copies among those that take copies.
func (f finder) anyHost() string {
	name, fewest := "HOST", -1
	for _, h := range f.in.Hosts {
		if h.Status == hostAlive && !drained(h) && h.Note == "" && (fewest < 0 || h.Copies < fewest) {
			name, fewest = h.Name, h.Copies
		}
	}
	return name
}

func drained(h api.Host) bool {
	return h.Drain == topology.DrainDraining || h.Drain == topology.DrainDrained
}
