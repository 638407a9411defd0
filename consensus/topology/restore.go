package topology

import (
	"maps"
	"slices"

	"github.com/ganglion-mesh/ganglion/intent"
)

// MaxRestore is the maximum size of an encoded Restore command, in bytes.
const MaxRestore = 32 << 20

// Restore is the command that returns a mesh to the declarations of a snapshot, and begins a new era. Assignments of a later
// era count as newer whatever their index, so hosts act on no older assignments (S3).
//
// It acts like an apply of all saved intents with --prune. An existing app returns to its
// saved specification by its update policy: matching copies keep running, and the others
// change within the disruption budget (S5) as a contained rollout (S6). A deleted app returns
// with its versions, and its copies go to their former hosts. Generations are never restored;
// each is an index of this log and therefore unique.
//
// Everything else describes the present mesh and is unchanged: hosts, drains, join tokens, keys, the values of
// existing secrets, existing certificates, leases, remembered requests, the signing policy, signatures, image_root
// and the names of images.
type Restore struct {
	MeshID     string      `json:"mesh_id"`
	Era        uint64      `json:"era"`      // the mesh's era when the snapshot was saved
	Revision   uint64      `json:"revision"` // the mesh's revision when the snapshot was saved
	Apps       []App       `json:"apps"`
	Placements []Placement `json:"placements,omitempty"`
	Reflexes   []Reflex    `json:"reflexes,omitempty"` // the reflexes that are declared outside of apps
	Senses     []Sense     `json:"senses,omitempty"`
	Stages     []Stage     `json:"stages,omitempty"`  // the staged rollouts of reflexes
	Secrets    []Secret    `json:"secrets,omitempty"` // the secrets to restore, as selected by WithSecrets
	Programs   []Program   `json:"programs,omitempty"`
	Differs    Differs     `json:"differs,omitempty"`

	BackupTargets []BackupTarget `json:"backup_targets,omitempty"`
	Ingress       *Ingress       `json:"ingress,omitempty"`
	Certificates  *Certificates  `json:"certificates,omitempty"`
	Notifies      []Notify       `json:"notifies,omitempty"`
	HostBlocks    []HostBlock    `json:"host_blocks,omitempty"`
	FormerMeshes  []FormerMesh   `json:"former_meshes,omitempty"`
}

// Restoration returns the command that takes a mesh back to s.
func (s *State) Restoration() Restore {
	return Restore{MeshID: s.meshID, Era: s.era, Revision: s.revision, Apps: s.Apps(), Placements: s.Placements(), Reflexes: s.Reflexes(), Senses: s.Senses(), Stages: s.Stages(), Secrets: s.secrets.All(), Programs: s.savedPrograms(), BackupTargets: s.BackupTargets(), Ingress: s.ingress, Certificates: s.certificates.snapshotForm(), Notifies: s.notifies, HostBlocks: HostBlocksOf(s), FormerMeshes: s.FormerMeshes()}
}

// Trimmed returns c without the placements of apps that exist in the present state, which Apply would ignore. It also omits
// a placement whose copy still runs on another host.
func (c Restore) Trimmed(present *State, obs Observations) Restore {
	elsewhere := func(p Placement) bool {
		for name, o := range obs.Hosts { // order does not matter
			if seen, ok := o.Copies[p.Key()]; ok && name != p.Host && !seen.Over() {
				return true
			}
		}
		return false
	}
	var kept []Placement
	for _, p := range c.Placements {
		if _, ok := present.apps.Get([]byte(p.App)); !ok && !elsewhere(p) {
			kept = append(kept, p)
		}
	}
	c.Placements, c.Apps = kept, slices.Clone(c.Apps)
	for i := range c.Apps {
		c.Apps[i].Placed = 0 // reset, because the hosts may have changed since the snapshot
		c.Apps[i].Proofs, c.Apps[i].Loaded = nil, LoadResult{}
	}
	return c
}

// Into adapts c for a restore into a mesh other than the one that saved the snapshot. It omits all placements, because their
// hosts do not exist there. A copy with data keeps its Home record, marked as foreign, and waits as if its host had been
// removed. For the same mesh, Into returns c unchanged.
func (c Restore) Into(present *State) Restore {
	if c.MeshID == present.meshID {
		return c
	}
	c.FormerMeshes = append(slices.Clone(c.FormerMeshes), FormerMesh{ID: c.MeshID})
	if present.level < RepairLevel {
		c.FormerMeshes = nil
	}

	c.MeshID, c.Era, c.Placements, c.Apps = present.meshID, 0, nil, slices.Clone(c.Apps)
	for i, a := range c.Apps {
		c.Apps[i].Homes, c.Apps[i].Created = nil, present.revision
		for _, h := range a.Homes {
			h.Data.ID, h.Requested = 0, 0 // these are indexes of the other mesh's log, which mean nothing here
			if h.Checkpoint.Filled != "" && !(a.Spec.PerHost && a.BeginsWithout(h)) {
				c.Apps[i].Homes = append(c.Apps[i].Homes, h)
			}
		}
	}
	return c
}

// RestoreChanges returns the differences between c and the declared intents.
func RestoreChanges(s *State, c Restore) []intent.Change {
	var saved intent.Intents
	for _, k := range declarationKinds {
		for _, d := range k.inRestore(c) {
			d.addTo(&saved)
		}
	}
	return append(intent.Diff(s.Declared(""), saved), programChanges(s, c.Programs)...)
}

// restorer applies a Restore command, using the same editors as an ordinary apply.
type restorer struct {
	state      *State
	tx         *txn
	homes      *dataLocationEditor
	senses     *senseEditor
	stages     *reflexStageEditor
	reflexes   *reflexEditor
	apps       *appEditor
	placements *placementEditor
	secrets    *secretEditor
	programs   *liveProgramEditor
	targets    *backupTargetEditor
	ingress    *ingressEditor

	certificates *certificateEditor
}

func (ed *restorer) restore(c Restore) *Rejected {
	switch {
	case ed.state.meshID == "":
		return reject(RejectConflict, "restore: there is no mesh yet to restore to")
	case c.MeshID != ed.state.meshID:
		return reject(RejectConflict, "restore: the snapshot is of another mesh (id %s), this is mesh %s (id %s); nothing was changed; --new-mesh declares its apps and secrets here", c.MeshID, ed.state.meshName, ed.state.meshID)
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
			return reject(RejectInvalid, "restore app %s: the snapshot lists the app twice", a.Spec.Name)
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
	ed.tx.markAllHostsChanged() // assignments include the era
	return nil
}

// checkSavedApp checks the invariants of a saved app.
func checkSavedApp(a App) *Rejected {
	if err := intent.CheckName(a.Spec.Name); err != nil {
		return reject(RejectInvalid, "restore app: %v", err)
	}
	if _, ok := a.Versions[a.Stable]; a.Stable != "" && !ok {
		return reject(RejectInvalid, "restore app %s: its version %q is missing", a.Spec.Name, a.Stable)
	}
	if err := a.checkHomes(); err != nil {
		return reject(RejectInvalid, "restore app %s: %v", a.Spec.Name, err)
	}
	if !slices.IsSorted(a.StoppedCopies) || len(slices.Compact(slices.Clone(a.StoppedCopies))) != len(a.StoppedCopies) {
		return reject(RejectInvalid, "restore app %s: its stopped copies are not in order", a.Spec.Name)
	}
	return nil
}

// restoreExisting restores an app that still exists. An unchanged app is left alone, and its
// held rollout is not retried.
func (ed *restorer) restoreExisting(e *AppEntry, saved App) *Rejected {
	name := saved.Spec.Name
	if !sameEncoding(e.Spec, saved.Spec) {
		if r := ed.declareSavedApp(saved); r != nil {
			return r
		}
	}

	now, _ := ed.state.apps.Get([]byte(name))
	next := now.App
	next.Set, next.Stopped, next.StoppedCopies = saved.Set, saved.Stopped, saved.StoppedCopies
	next.AwaitsData = next.AwaitsData && next.Stopped
	if next.Set == now.Set && next.Stopped == now.Stopped && slices.Equal(next.StoppedCopies, now.StoppedCopies) {
		return nil
	}

	next.Modified = ed.tx.index
	ed.tx.setApp(next)
	for _, p := range collectPlacements(entriesOfAppOrHost(ed.state.copies, name)) {
		if next.Stops(p) != p.Stopped {
			ed.tx.putPlacement(p)
		}
	}
	return nil
}

// restoreDeleted restores a deleted app with its versions.
func (ed *restorer) restoreDeleted(saved App) *Rejected {
	if r := ed.state.images.checkRestorable(saved.Spec.Name, saved.Versions[saved.Stable].Run); r != nil {
		return r // checked because a failed rollout would return to the stable version
	}
	if r := ed.declareSavedApp(saved); r != nil {
		return r
	}

	now, _ := ed.state.apps.Get([]byte(saved.Spec.Name))
	next := now.App
	next.Created = saved.Created                 // it is the same app: hosts may have its data still
	next.Homes = withoutMirrorHosts(saved.Homes) // the mirrors were given up when the app was deleted
	next.Stopped, next.StoppedCopies = saved.Stopped, saved.StoppedCopies
	next.Versions = maps.Clone(saved.Versions)
	if next.Versions == nil {
		next.Versions = map[string]intent.App{}
	}
	next.Versions[next.Version] = saved.Spec
	next.Stable, next.Signed = saved.Stable, ed.state.keyring.versionsWithStoredSignature(saved)
	next.Signed = ed.state.keyring.withSignerOfVersion(next, next.Version)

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

// declareSavedApp stores a specification like an apply. It requires no signature, because the package
// was admitted before.
func (ed *restorer) declareSavedApp(saved App) *Rejected {
	c := PutIntents{Intents: intent.Intents{Apps: []intent.App{saved.Spec}}, Set: saved.Set, Versions: map[string]string{saved.Spec.Name: saved.Version}}
	if r := checkPutIntents(c); r != nil {
		return r
	}
	return ed.apps.storeApps(c)
}

// restorePlacements places the copies of restored apps on their former hosts. The next
// decision places those that no longer fit there.
func (ed *restorer) restorePlacements(saved []Placement, recreated map[string]bool) {
	groups := ed.state.findGroups() // grouped apps are skipped, because the rest of their group may have moved
	for _, p := range saved {
		if !recreated[p.App] || groups[p.App] != nil || ed.state.orphans.hasOrphanElsewhere(p) || p.Leaving != "" || p.Surge || ed.tx.isPlaced(p.Key()) || ed.placements.checkPlacement(p) != nil || ed.homes.checkPlacement(p, nil) != nil {
			continue
		}
		app, _ := ed.state.apps.Get([]byte(p.App))
		host, _ := ed.state.hosts.Get([]byte(p.Host))
		kind := app.Spec.Kind()
		if host.Drain != DrainNone || kind != intent.KindReplicated && kind != intent.KindPerHost {
			continue // a restore grants no lease and begins no job run
		}
		if ed.state.images.Forbidden(app.Versions[p.Version].Run) != "" {
			continue
		}
		if host.Worker && ed.state.boundaries.Workers == BoundaryOptIn {
			continue // leave it to the planner, which checks whether the app allows workers
		}

		was := *ed.state
		before := ed.state.copies
		ed.tx.putPlacement(Placement{App: p.App, N: p.N, Host: p.Host, Version: p.Version, Ports: p.Ports})
		if ed.placements.checkCountsAndPorts(before, []Placement{p}) != nil {
			ed.state.copies, ed.state.copiesByHost, ed.state.orphans = was.copies, was.copiesByHost, was.orphans // undo the placement; the change marks that remain cause only a needless notification
			continue
		}
		ed.homes.recordDataHost(p, nil)
	}
}
