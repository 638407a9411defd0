package copies

import (
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/scratch"
)

// scratchFiles keeps and drops the files that one copy writes outside of its volumes. It belongs to the runner's goroutine.
type scratchFiles struct {
	cfg *Config
	id  workload.CopyID

	owner   scratch.Owner // zero until an instance has run on the files, or the record has been read
	oneRun  bool          // the owner is a job or a one-off command, for which no record is written
	unsaved bool          // the last attempt to record the owner has failed
	fresh   bool          // the copy has no directory, so the driver must not reuse its mounts
	dropped []scratch.Dropped

	nextIsOneRun bool // the value of oneRun for the instance that is being started or adopted
}

func (c *Config) scratchStore() scratch.Store { return scratch.Open(c.Dir) }

// startsFreshEachRun reports whether the copy is a job or a one-off command. A service that is never restarted is neither.
func (a copyAssignment) startsFreshEachRun() bool { return a.target.Policy.Once || a.id.IsOneOff() }

// prepareStart drops the files that the assignment must not start on. Call deleteDropped after the start.
func (f *scratchFiles) prepareStart(a *copyAssignment, crashLoop bool) (err error) {
	next := scratch.Start{
		Owner: scratch.Owner{Version: a.spec.Version, Generation: a.spec.Generation}, Reload: a.target.Continues,
		OneRun: a.startsFreshEachRun(), CrashLoop: crashLoop,
	}
	if f.nextIsOneRun = next.OneRun; f.owner == next.Owner && !crashLoop {
		return nil
	}
	if !f.cfg.scratchStore().Has(f.id) {
		f.fresh = true
		return nil
	}
	if err := f.loadOwner(); err != nil {
		return err
	}

	// A generation is a Raft index. A recovery of the mesh can lose an app, and its files are wanted when it is declared again.
	ran := f.owner.Generation
	next.NewApp = ran != 0 && ran < a.created && state.RecoveryCountInLogIndex(ran) == state.RecoveryCountInLogIndex(a.created)
	switch cause := f.owner.DropCause(next); {
	case cause == "":
		return nil
	case cause == scratch.RunEnded && ran != 0 && !f.oneRun: // a service has become a job
		return f.drop(scratch.Update)
	default:
		return f.drop(cause)
	}
}

func (f *scratchFiles) loadOwner() (err error) {
	if f.owner == (scratch.Owner{}) {
		f.owner, err = f.cfg.scratchStore().Owner(f.id)
	}
	return err
}

// recordOwner notes that an instance, which may be nil, runs on the files. That covers a start, a reload and the adoption of
// a copy that an earlier release has started without a record.
func (f *scratchFiles) recordOwner(inst *workload.Instance) {
	changed := false
	if inst != nil && inst.Spec.Generation != 0 { // the generation of an adopted copy can be unknown
		owner := scratch.Owner{Version: inst.Spec.Version, Generation: inst.Spec.Generation}
		changed, f.owner, f.oneRun = owner != f.owner, owner, f.nextIsOneRun
	}
	if f.oneRun || !changed && !f.unsaved {
		return
	}
	err := f.cfg.scratchStore().SetOwner(f.id, f.owner)
	if err != nil && !f.unsaved {
		f.cfg.Logger.Warn("record the owner of scratch files: a reboot may drop them", "copy", f.id.String(), "error", err)
	}
	f.unsaved = err != nil
}

// drop takes the files away from the copy, which must not run.
func (f *scratchFiles) drop(cause scratch.Cause) error {
	d, renamed := f.cfg.scratchStore().Drop(f.id, cause)
	f.owner, f.oneRun, f.unsaved, f.fresh = scratch.Owner{}, false, false, true
	if !renamed {
		return f.cfg.deleteScratchFiles(d)
	}
	f.dropped = append(f.dropped, d)
	return nil
}

// dropAtEnd drops the files of a copy that has left the host, or of a job whose run has ended. Call deleteDropped afterwards.
func (f *scratchFiles) dropAtEnd() {
	if !f.cfg.scratchStore().Has(f.id) {
		return
	}
	cause := scratch.Left
	if err := f.loadOwner(); f.oneRun || err == nil && f.owner == (scratch.Owner{}) {
		cause = scratch.RunEnded
	}
	if err := f.drop(cause); err != nil {
		f.cfg.Logger.Warn("drop scratch files", "copy", f.id.String(), "error", err)
	}
}

// deleteDropped deletes the files that were dropped. That can take seconds, so it follows the start.
func (f *scratchFiles) deleteDropped() {
	f.cfg.deleteAllScratchFiles(f.dropped)
	f.dropped = nil
}

func (c *Config) deleteAllScratchFiles(list []scratch.Dropped) {
	for _, d := range list {
		if err := c.deleteScratchFiles(d); err != nil { // the next agent tries again
			c.Logger.Warn("delete dropped scratch files", "copy", d.Copy.String(), "error", err)
		}
	}
}

// deleteScratchFiles emits the event for dropped files, and then deletes them. The files of a single run get no event, since
// each run starts without files.
func (c *Config) deleteScratchFiles(d scratch.Dropped) error {
	if d.Cause == scratch.RunEnded {
		return d.Delete()
	}
	if u := d.Measure(); u.Files > 0 || u.More {
		_, announce := c.Emit(Event{Type: string(workload.NoteScratchDropped), Copy: d.Copy, Data: events.AppScratchDropped{
			Cause: string(d.Cause), Bytes: u.Bytes, More: u.More, Dir: state.Clip(u.Dir),
		}})
		announce()
	}
	return d.Delete()
}

// dropStrayScratchFiles drops the files of copies that left this host while no agent ran, and deletes them in the background,
// along with those that an earlier agent has dropped. Only the goroutine that launches runners may call it.
func (m *Manager) dropStrayScratchFiles(dropped []scratch.Dropped) {
	for _, id := range m.cfg.scratchStore().Copies() {
		if !m.hasCopy(id) {
			f := scratchFiles{cfg: &m.cfg, id: id}
			f.dropAtEnd()
			dropped = append(dropped, f.dropped...)
		}
	}
	m.wg.Go(func() { m.cfg.deleteAllScratchFiles(dropped) })
}
