package topology

import "github.com/ganglion-mesh/ganglion/intent"

// Load identifies a database dump to import into a replicated app (peers = true). The dump is imported into one running
// copy. The database's own replication then carries it to the others.
type Load struct {
	Target   string `json:"target"`
	Snapshot string `json:"snapshot"`
}

// LoadOrder tells a host to load a dump into its running copy.
type LoadOrder struct {
	ID      uint64   `json:"id"` // id of the one-off command that performs the load
	Copy    CopyKey  `json:"copy"`
	Command []string `json:"command"` // the command that reads the dump and restores it
	Load
}

// LoadResult is the outcome of the last load of a dump into an app.
type LoadResult struct {
	Number uint64 `json:"number,omitempty"` // the state revision at which the import of the dump began
	Why    string `json:"why,omitempty"`    // why the import of the dump failed; empty if it succeeded
}

// LoadStatus describes the last finished load of a dump into an app, and the load in progress.
type LoadStatus struct {
	LoadResult
	RunsIn string `json:"runs_in,omitempty"` // name of the copy in which a dump import is running; empty if there is none
}

// Loads reports whether the one-off loads a dump into a running copy.
func (o OneOff) Loads() bool { return o.Load != Load{} }

// RunningLoad returns the task that is currently importing a database dump into the app, if there is one.
func (s *State) RunningLoad(app string) (OneOff, bool) {
	for _, o := range s.oneOffs {
		if o.Loads() && o.App == app {
			return o, true
		}
	}
	return OneOff{}, false
}

// checkDumpLoad returns why the load of a dump cannot begin or must end, or nil. checkOneOff makes the checks that apply to
// every one-off.
func (s *State) checkDumpLoad(o OneOff, app App, host Host) *Rejected {
	other, busy := s.RunningLoad(o.App)
	switch p, _ := s.Placement(o.copyKey()); {
	case app.Spec.DumpPort() == "" || len(o.Load.Snapshot) > MaxID || intent.CheckName(o.Load.Target) != nil:
		return reject(RejectInvalid, "restore %s: the app has no peers with one dump", o.App)
	case busy && other.ID != o.ID:
		return reject(RejectConflict, "restore %s: %s loads a dump already; wait for it, or end it with ganglion restart %[2]s", o.App, other.copyKey())
	case p.Host != o.Host || p.Stopped || p.Generation > o.ID:
		return reject(RejectConflict, "restore %s: %s no longer runs on host %s; try again", o.App, o.copyKey(), o.Host)
	case host.Worker:
		return reject(RejectConflict, "restore %s: host %s is a worker, and must not get the credentials of a backup target", o.App, host.Name)
	}
	return nil
}

func (ed *oneOffEditor) recordDumpLoadResult(o OneOff, why string) {
	e, _ := ed.state.apps.Get([]byte(o.App))
	next := e.App
	next.Loaded = LoadResult{Number: o.ID, Why: Clip(why)}
	ed.state.apps = insert(ed.state.apps, o.App, newAppEntry(next, e))
}

// addDumpLoads adds to a host's assignments the database dumps that it must load.
func (s *State) addDumpLoads(out *HostAssignments) {
	for _, o := range s.oneOffs {
		app, _ := s.App(o.App)
		if backup, _ := app.Spec.Backup(); o.Loads() && o.Host == out.Host && backup.Dump != nil {
			out.Loads = append(out.Loads, LoadOrder{ID: o.ID, Copy: o.copyKey(), Command: backup.Dump.Restore, Load: o.Load})
		}
	}
}
