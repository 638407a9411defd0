package state

import (
	"maps"
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// MaxRestore is the maximum size of one log entry of a restore, in bytes.
const MaxRestore = 32 << 20

// Restore is the command that returns a mesh to the declarations of a snapshot. It also raises the era, a counter of
// restores. Hosts compare eras before log indexes, so the restored state counts as newer than anything that they have. See
// "no older assignments" (S3) in docs/internals/promises.md.
//
// It works like applying all saved declarations with --prune. An existing app goes through a normal rollout, in which
// matching copies keep running. The usual guarantees in docs/internals/promises.md hold: "disruption budget" (S5) and "contained
// rollout" (S6). A deleted app comes back with its stored versions, and its copies return to their former hosts. Generation
// numbers are not restored, because they are log indexes and must stay unique.
//
// A restore does not touch hosts, drains, join tokens, keys, leases or idempotency keys. Existing secrets and certificates
// keep their current values. The signing policy, signatures, image_root and image names also stay as they are.
type Restore struct {
	MeshID     string      `json:"mesh_id"`
	Era        uint64      `json:"era"`      // the mesh's restore counter when the snapshot was saved
	Revision   uint64      `json:"revision"` // the mesh's revision when the snapshot was saved
	Apps       []App       `json:"apps"`
	Placements []Placement `json:"placements,omitempty"`
	Reflexes   []Reflex    `json:"reflexes,omitempty"` // top-level self-healing rules; the rules of an app are in its spec
	Senses     []Sense     `json:"senses,omitempty"`
	Stages     []Stage     `json:"stages,omitempty"`  // progress of the rules that are being rolled out to hosts gradually
	Secrets    []Secret    `json:"secrets,omitempty"` // the secrets to restore, as selected by WithSecrets
	Programs   []Program   `json:"programs,omitempty"`
	Differs    Differs     `json:"differs,omitempty"`

	BackupTargets []BackupTarget `json:"backup_targets,omitempty"`
	Ingress       *Ingress       `json:"ingress,omitempty"`
	Certificates  *Certificates  `json:"certificates,omitempty"`
	Notifies      []Notify       `json:"notifies,omitempty"`
	HostBlocks    []HostBlock    `json:"host_blocks,omitempty"`
	FormerMeshes  []FormerMesh   `json:"former_meshes,omitempty"`
	Projects      []Project      `json:"projects,omitempty"`

	Part RestorePart `json:"part,omitzero"` // set by the leader if the restore takes several log entries
}

// ToRestoreCommand returns the command that takes a mesh back to s.
func (s *State) ToRestoreCommand() Restore {
	return Restore{
		MeshID: s.meshID, Era: s.era, Revision: s.revision, Apps: s.appsToRestore(), Placements: s.Placements(),
		Reflexes: s.Reflexes(), Senses: s.Senses(), Stages: s.RuleRollouts(), Secrets: s.secrets.All(),
		Programs: s.savedPrograms(), BackupTargets: s.BackupTargets(), Ingress: s.ingress, Certificates: s.certificates.snapshotForm(),
		Notifies: s.notifies, HostBlocks: HostBlocksOf(s), FormerMeshes: s.MeshesRestoredFrom(), Projects: s.projectsToRestore(),
	}
}

// WithoutObsoletePlacements removes from a restore command the placements that must not be restored. Apps that still exist keep their current
// placements, so their saved ones are dropped. So is the placement of any copy that is still running on a different host.
func (r Restore) WithoutObsoletePlacements(present *State, obs Observations) Restore {
	elsewhere := func(p Placement) bool {
		for name, o := range obs.Hosts { // order does not matter
			if seen, ok := o.Copies[p.Key()]; ok && name != p.Host && !seen.IsStopped() {
				return true
			}
		}
		return false
	}
	var kept []Placement
	for _, p := range r.Placements {
		if _, ok := present.apps.Get([]byte(p.App)); !ok && !elsewhere(p) {
			kept = append(kept, p)
		}
	}
	r.Placements, r.Apps = kept, slices.Clone(r.Apps)
	for i := range r.Apps {
		r.Apps[i].Placed = 0 // reset, because the hosts may have changed since the snapshot
		r.Apps[i].Loaded = topology.LoadResult{}
		if present.level < WriterLevel { // that level implies both
			r.Apps[i].KeepsWorkers, r.Apps[i].KeptOpen = false, topology.KeptOpen{}
		}
	}
	return r
}

// AdaptedToMesh prepares a snapshot of one mesh for being restored into another. It drops all placements, because their hosts do not
// exist here. A copy that had data is marked as waiting for that data, as if its host had been removed. A snapshot of the
// same mesh is returned unchanged.
func (r Restore) AdaptedToMesh(target *State) Restore {
	if r.MeshID == target.meshID {
		return r
	}
	r.FormerMeshes = append(slices.Clone(r.FormerMeshes), FormerMesh{ID: r.MeshID})

	r.MeshID, r.Era, r.Placements, r.Apps = target.meshID, 0, nil, slices.Clone(r.Apps)
	for i, a := range r.Apps {
		r.Apps[i].Homes, r.Apps[i].Created = nil, target.revision
		for _, h := range a.Homes {
			h.Data.ID, h.Requested = 0, 0 // these are indexes of the other mesh's log, which mean nothing here
			if h.Checkpoint.Filled != "" && !(a.Spec.PerHost && a.MayStartWithoutData(h)) {
				r.Apps[i].Homes = append(r.Apps[i].Homes, h)
			}
		}
	}
	return r
}

// RestoreChanges returns the differences between c and the declared intents.
func RestoreChanges(s *State, c Restore) []intent.Change {
	var saved intent.Intents
	for _, k := range declarationKinds {
		for _, d := range k.inRestore(c) {
			d.addTo(&saved)
		}
	}
	return append(s.diff(s.DeclarationsInSet(""), saved), programChanges(s, c.Programs)...)
}

// restorer applies a Restore command, using the same editors as an ordinary apply.
type restorer struct {
	state      *State
	tx         *txn
	homes      *homeEditor
	senses     *senseEditor
	stages     *stageEditor
	reflexes   *reflexEditor
	apps       *appEditor
	placements *placementEditor
	secrets    *secretEditor
	programs   *liveProgramEditor
	targets    *backupTargetEditor
	ingress    *ingressEditor

	certificates *certificateEditor
}

func (ed *restorer) restore(c Restore) *topology.Rejected {
	switch {
	case ed.state.meshID == "":
		return reject(topology.RejectConflict, "restore: there is no mesh yet to restore to")
	case c.MeshID != ed.state.meshID:
		return reject(topology.RejectConflict, "restore: the snapshot is of another mesh (id %s), this is mesh %s (id %s); "+
			"nothing was changed; --new-mesh declares its apps and secrets here", c.MeshID, ed.state.meshName, ed.state.meshID)
	}

	// Secrets come first, because the apps are checked against their values.
	if r := ed.secrets.restore(c.Secrets); r != nil {
		return r
	}

	named := map[string]bool{}
	for _, a := range c.Apps {
		if r := checkSavedApp(a); r != nil {
			return r
		}
		if r := ed.state.secrets.checkVersionsExist(a.Spec); r != nil {
			return r
		}
		if r := ed.state.images.checkRestorable(a.Spec.Name, a.Spec.Run); r != nil {
			return r
		}
		if named[a.Spec.Name] {
			return reject(topology.RejectInvalid, "restore app %s: the snapshot lists the app twice", a.Spec.Name)
		}
		named[a.Spec.Name] = true
	}

	for _, a := range ed.state.Apps() {
		if !named[a.Spec.Name] {
			ed.apps.dropApp(a.Spec.Name)
		}
	}

	recreated := map[string]bool{}
	for _, a := range c.Apps {
		if e, ok := ed.state.apps.Get([]byte(a.Spec.Name)); ok {
			if r := ed.restoreExisting(e, a); r != nil {
				return r
			}
			continue
		}
		if r := ed.restoreDeleted(a); r != nil {
			return r
		}
		recreated[a.Spec.Name] = true
	}
	ed.restorePlacements(c.Placements, recreated)

	if r := ed.reflexes.restore(c.Reflexes); r != nil {
		return r
	}
	if r := ed.senses.restore(c.Senses); r != nil {
		return r
	}
	if r := ed.targets.restore(c.BackupTargets); r != nil {
		return r
	}
	if r := (notifyEditor{ed.state, ed.tx}).replaceDeclarations(c.Notifies, matchAnyNotify); r != nil {
		return r
	}
	if r := (hostBlockEditor{ed.state, ed.tx}).restore(c.HostBlocks); r != nil {
		return r
	}
	if r := ed.programs.restore(c.Programs); r != nil {
		return r
	}
	ed.ingress.restore(c.Ingress)
	ed.certificates.restore(c.Certificates)
	ed.stages.restore(c.Stages)
	ed.addFormerMeshes(c.FormerMeshes)

	ed.state.era = max(ed.state.era, c.Era) + 1
	ed.tx.markAllHostsChanged() // every host must learn that a restore has happened
	return nil
}

// checkSavedApp checks the invariants of a saved app.
func checkSavedApp(a App) *topology.Rejected {
	if err := syntax.CheckName(a.Spec.Name); err != nil {
		return reject(topology.RejectInvalid, "restore app: %v", err)
	}
	if _, ok := a.Versions[a.Stable]; a.Stable != "" && !ok {
		return reject(topology.RejectInvalid, "restore app %s: its version %q is missing", a.Spec.Name, a.Stable)
	}
	if err := a.checkHomes(); err != nil {
		return reject(topology.RejectInvalid, "restore app %s: %v", a.Spec.Name, err)
	}
	if !slices.IsSorted(a.StoppedCopies) || len(slices.Compact(slices.Clone(a.StoppedCopies))) != len(a.StoppedCopies) {
		return reject(topology.RejectInvalid, "restore app %s: its stopped copies are not in order", a.Spec.Name)
	}
	return nil
}

// restoreExisting restores an app that still exists. An unchanged app is left alone, and its
// held rollout is not retried.
func (ed *restorer) restoreExisting(e *AppEntry, saved App) *topology.Rejected {
	name := saved.Spec.Name
	if !sameEncoding(e.Spec, saved.Spec) {
		if r := ed.declareSavedApp(saved); r != nil {
			return r
		}
	}

	current, _ := ed.state.apps.Get([]byte(name))
	next := current.App
	next.Set, next.Stopped, next.StoppedCopies = saved.Set, saved.Stopped, saved.StoppedCopies
	next.AwaitsData = next.AwaitsData && next.Stopped
	if next.Set == current.Set && next.Stopped == current.Stopped && slices.Equal(next.StoppedCopies, current.StoppedCopies) {
		return nil
	}

	next.Modified = ed.tx.index
	ed.tx.setApp(next)
	for _, p := range collectPlacements(entriesOfAppOrHost(ed.state.copies, name)) {
		if next.WantsCopyStopped(p) != p.Stopped {
			ed.tx.putPlacement(p)
		}
	}
	return nil
}

// restoreDeleted restores a deleted app with its versions.
func (ed *restorer) restoreDeleted(saved App) *topology.Rejected {
	if r := ed.state.images.checkRestorable(saved.Spec.Name, saved.Versions[saved.Stable].Run); r != nil {
		return r // the stable version must obey image_root too, since a failed rollout returns to it
	}
	if r := ed.declareSavedApp(saved); r != nil {
		return r
	}

	current, _ := ed.state.apps.Get([]byte(saved.Spec.Name))
	next := current.App
	next.Created = saved.Created             // it is the same app: hosts may have its data still
	next.Homes = withoutHolders(saved.Homes) // the mirrors were given up when the app was deleted
	next.Stopped, next.StoppedCopies, next.KeptOpen = saved.Stopped, saved.StoppedCopies, saved.KeptOpen
	next.RuleStops = saved.RuleStops
	if ed.state.level >= BatchLevel { // retention and restores need to know which backups have passed and failed
		next.Proofs, next.FailedBackups, next.Overwritten = slices.Clone(saved.Proofs), saved.FailedBackups, saved.Overwritten
		for i := range next.Proofs {
			next.Proofs[i].ID = 0 // it is an index of another log
		}
	}
	next.Versions = maps.Clone(saved.Versions)
	if next.Versions == nil {
		next.Versions = map[string]intent.App{}
	}
	next.Versions[next.Version] = saved.Spec
	next.Stable, next.Signed = saved.Stable, ed.state.keyring.versionsWithStoredSignature(saved)
	next.Signed = ed.state.keyring.updatedSignersByVersion(next, next.Version)

	if n := len(saved.History); n > 0 && saved.History[n-1].Version == next.Version && n <= MaxHistory {
		next.History = slices.DeleteFunc(slices.Clone(saved.History), func(h Applied) bool { return next.Versions[h.Version].Name == "" })
	}
	if saved.Spec.Once && saved.Job.Run.Outcome != "" { // a one-shot job that has already run must not run again
		next.Job = saved.Job
		next.Job.Run.Index = ed.tx.index
	}
	ed.tx.setApp(next)
	return nil
}

// declareSavedApp stores an app from a snapshot as if a user had applied it. It skips the signature check, because the mesh
// accepted the app's package once before.
func (ed *restorer) declareSavedApp(saved App) *topology.Rejected {
	c := PutIntents{Intents: intent.Intents{Apps: []intent.App{saved.Spec}}, Set: saved.Set, Versions: map[string]string{saved.Spec.Name: saved.Version}}
	if r := checkPutIntents(c); r != nil {
		return r
	}
	if r := ed.apps.storeApps(c); r != nil {
		return r
	}
	if app, _ := ed.state.App(saved.Spec.Name); saved.KeepsWorkers {
		app.KeepsWorkers = true
		ed.tx.setApp(app)
	}
	return nil
}

// restorePlacements puts the copies of recreated apps back on their former hosts. Copies that cannot go there are left for
// the planner to place.
func (ed *restorer) restorePlacements(saved []Placement, recreated map[string]bool) {
	groups := ed.state.findGroups() // grouped apps are skipped, because the rest of their group may have moved
	for _, p := range saved {
		if !recreated[p.App] || groups[p.App] != nil || ed.state.orphans.hasOrphanElsewhere(p) || p.Leaving != "" || p.Surge ||
			ed.tx.isPlaced(p.Key()) || ed.placements.checkPlacement(p) != nil || ed.homes.checkPlacement(p, nil) != nil {
			continue
		}
		app, _ := ed.state.apps.Get([]byte(p.App))
		host, _ := ed.state.hosts.Get([]byte(p.Host))
		kind := app.Spec.Kind()
		if host.Drain != topology.DrainNone || kind != intent.KindReplicated && kind != intent.KindPerHost {
			continue // a restore grants no lease and begins no job run
		}
		if ed.state.images.Forbidden(app.Versions[p.Version].Run) != "" {
			continue
		}
		if host.Worker && ed.state.boundaries.Workers == topology.BoundaryOptIn {
			continue // leave it to the planner, which checks whether the app allows workers
		}

		oldState := *ed.state
		before := ed.state.copies
		ed.tx.putPlacement(Placement{App: p.App, N: p.N, Host: p.Host, Version: p.Version, Ports: p.Ports, Ended: p.Ended})
		if ed.placements.checkCountsAndPorts(before, []Placement{p}) != nil {
			// Undo the placement. The host stays flagged as changed, which only costs it a redundant update.
			ed.state.copies, ed.state.copiesByHost, ed.state.orphans = oldState.copies, oldState.copiesByHost, oldState.orphans
			continue
		}
		ed.homes.recordDataHost(p, nil)
	}
}
