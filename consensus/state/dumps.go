package state

import (
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// Load identifies a database dump to load into a replicated app (peers = true). The dump is loaded into one running
// copy. The database's own replication then carries it to the others.
type Load struct {
	Target   string `json:"target"`
	Snapshot string `json:"snapshot"`
}

// LoadOrder tells a host to load a dump into its running copy.
type LoadOrder struct {
	ID      uint64           `json:"id"` // id of the one-off command that performs the load
	Copy    topology.CopyKey `json:"copy"`
	Command []string         `json:"command"` // the command that reads the dump and restores it
	Load
}

// IsDumpImport reports whether the one-off loads a dump into a running copy.
func (o OneOff) IsDumpImport() bool { return o.Load != Load{} }

// RunningDumpImport returns the task that is currently loading a database dump into the app, if there is one.
func (s *State) RunningDumpImport(app string) (OneOff, bool) {
	for _, o := range s.oneOffs {
		if o.IsDumpImport() && o.App == app {
			return o, true
		}
	}
	return OneOff{}, false
}

// checkCanLoadDump returns why the load of a dump cannot begin or must end, or nil. checkOneOff makes the checks that apply to
// every one-off.
func (s *State) checkCanLoadDump(task OneOff, app App, host Host) *topology.Rejected {
	other, busy := s.RunningDumpImport(task.App)
	switch p, _ := s.Placement(task.copyKey()); {
	case app.Spec.DumpPort() == "" || len(task.Load.Snapshot) > MaxID || syntax.CheckName(task.Load.Target) != nil:
		return reject(topology.RejectInvalid, "restore %s: the app has no peers with one dump", task.App)
	case busy && other.ID != task.ID:
		return reject(topology.RejectConflict, "restore %s: %s loads a dump already; wait for it, or end it with ganglion restart %[2]s", task.App, other.copyKey())
	case p.Host != task.Host || p.Stopped || p.Generation > task.ID:
		return reject(topology.RejectConflict, "restore %s: %s no longer runs on host %s; try again", task.App, task.copyKey(), task.Host)
	case host.Worker:
		return reject(topology.RejectConflict, "restore %s: host %s is a worker, and must not get the credentials of a backup target", task.App, host.Name)
	}
	return nil
}

// maxOverwritten bounds App.Overwritten.
const maxOverwritten = 16

// recordOverwrite notes that a load begins. The backup before it is then the only copy of the rows that the load replaces.
func (ed *oneOffEditor) recordOverwrite(app string) {
	e, _ := ed.state.apps.Get([]byte(app))
	next := e.App
	next.Overwritten = append(slices.Clone(next.Overwritten[max(0, len(next.Overwritten)+1-maxOverwritten):]), ed.tx.proposedAtMS)
	ed.state.apps = insert(ed.state.apps, app, newAppEntry(next, e))
}

func (ed *oneOffEditor) recordDumpLoadResult(task OneOff, failure string) {
	e, _ := ed.state.apps.Get([]byte(task.App))
	next := e.App
	next.Loaded = topology.LoadResult{Number: task.ID, Why: Clip(failure)}
	ed.state.apps = insert(ed.state.apps, task.App, newAppEntry(next, e))
}

// addDumpLoadTasks adds to a host's assignments the database dumps that it must load.
func (s *State) addDumpLoadTasks(out *HostAssignments) {
	for _, o := range s.oneOffs {
		app, _ := s.App(o.App)
		if backup, _ := app.Spec.Backup(); o.IsDumpImport() && o.Host == out.Host && backup.Dump != nil {
			out.Loads = append(out.Loads, LoadOrder{ID: o.ID, Copy: o.copyKey(), Command: backup.Dump.Restore, Load: o.Load})
		}
	}
}
