package overview

import (
	"cmp"
	"slices"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// remedy returns the advice for a copy that is not ready, and the command that follows it.
func (v Verdicts) remedy(st topology.AppStatus, c topology.CopyStatus) (advice, line string) {
	awaited := cmp.Or(c.WaitsFor, c.Host)
	advice, line = recovery(st, c)
	switch {
	case c.WaitsFor != "" && slices.ContainsFunc(v.in.Hosts, func(h api.Host) bool { return h.Name == awaited && h.Status == hostAlive && drained(h) }):
		return "Let host " + awaited + " take copies again:", command("undrain", awaited)
	case st.Frozen && (c.State == topology.CopyLost && len(st.Data) == 0 || v.in.Mesh.Frozen != nil && v.in.Mesh.Frozen.Hard && c.NoPlace == ""):
		return endFreeze, command("thaw")
	case line != "":
		return advice, line
	case c.State == topology.CopyLost || c.WaitsFor != "":
		return "Bring host " + awaited + " back. If it is gone for good:", command("remove", awaited, "--force")
	case c.DataWait != "":
		return "If you have a backup, move it with --restore. To begin without the data:", command("move", c.ID, v.anyHost(), "--empty")
	case c.NoPlace != "" && len(st.Data) > 0:
		return "Declare the app so that its host fits, or move it with its data:", command("move", c.ID, v.anyHost())
	case c.NoPlace != "":
		return "Join a host that fits, or ask for less. The copies:", command("status", st.App)
	case c.State == topology.CopyFetching:
		return "If no host has the package, apply the app again or push the package. The packages:", command("artifact", "list")
	case c.State == topology.CopyFailed && !isJob(st) && !c.OutOfMemory:
		return "Mend the cause; then apply the app again, or run:", command("restart", c.ID)
	case c.State == topology.CopyPending:
		return "See what led to it:", command("why", st.App)
	}
	return exitRemedy(st.App, c)
}

// exitRemedy returns the advice for a copy whose program has ended or fails its checks.
func exitRemedy(app string, c topology.CopyStatus) (advice, line string) {
	switch {
	case c.OutOfMemory && c.MemoryLimit > 0:
		return "Raise resources.memory or memory_limit, or let the program use less. Its declaration:", command("show", app)
	case c.OutOfMemory:
		return "Host " + c.Host + " had no memory left. Give its apps resources.memory, or join a host. The hosts:", command("hosts")
	}
	return "Read its output:", command("logs", c.ID)
}

const endFreeze = "End the freeze:"

// anyHost returns the host with the fewest copies among those that take copies.
func (v Verdicts) anyHost() string {
	name, fewest := "HOST", -1
	for _, h := range v.in.Hosts {
		if h.Status == hostAlive && !drained(h) && h.Note == "" && (fewest < 0 || h.Copies < fewest) {
			name, fewest = h.Name, h.Copies
		}
	}
	return name
}

func drained(h api.Host) bool {
	return h.Drain == topology.DrainDraining || h.Drain == topology.DrainDrained
}

// idleApp describes an app of which a user has stopped or removed all copies.
func idleApp(st topology.AppStatus) Trouble {
	t := Trouble{Text: "App " + st.App + " is stopped.", Advice: "Start it:", Command: command("start", st.App)}
	if st.State != topology.AppStopped && len(st.Copies) == 0 {
		t.Advice, t.Command = "Give it a copy:", command("scale", st.App, "1")
	}
	return t
}
