package client

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/data/restic"
	"github.com/ganglion-mesh/ganglion/internal/data/series"
	"github.com/ganglion-mesh/ganglion/internal/spec"
)

// RebuildRequest names the backup from which to rebuild a mesh that has lost all its hosts.
type RebuildRequest struct {
	Repository string // location of the restic repository, in restic's syntax
	Password   string
	Environ    []string  // environment in the form of os.Environ, from which restic gets its storage settings
	Mesh       string    // NAME or NAME@ID; empty: the only mesh in the repository, or else the agent's mesh
	At         time.Time // use no backup newer than this time; zero: use the latest
}

// MeshChoiceError is the error of PlanRebuild if the request has to name one of several meshes.
type MeshChoiceError struct{ Meshes []string }

func (e *MeshChoiceError) Error() string {
	return fmt.Sprintf("the repository has backups of the meshes %q; name one with --mesh", e.Meshes)
}

// Rebuild is the plan to bring a mesh back on the agent's host. It holds the keys of the lost mesh.
type Rebuild struct {
	// Clusters lists the clustered apps (with peers) whose backup is a single dump. Their copies start empty, and then
	// load the dump.
	Clusters []string

	Mesh   string
	Backup string    // restic's id of the backup of the mesh
	Taken  time.Time // when the backup of the mesh was taken
	// Creates is set if the host is in no mesh yet, so that Run creates one.
	Creates bool
	// Resumes is set if an earlier run has already restored the declarations. They then stay as they are.
	Resumes bool
	Changes []intent.Change
	Secrets int
	Copies  []RebuildCopy // the copies that wait for their data
	// Undeclared lists the copies that have backups in the repository, but whose apps are not in the backup of the mesh.
	Undeclared []string
	// Missing lists copies whose apps were probably deployed after the mesh's state was last backed up. Their data has a
	// newer backup, but their specs are lost. It is a subset of the Undeclared field, whose other entries belong to deleted
	// apps.
	Missing []string

	client     *Client
	repo       repository
	cutoff     time.Time
	savedState *state.State
	restore    state.Restore
}

// RebuildCopy is a copy whose data a Rebuild is to bring back.
type RebuildCopy struct {
	Copy   string
	Target string    // backup target to restore from; empty if the copy cannot be restored automatically
	Taken  time.Time // the time of its last backup in the request's repository; zero: there is none
}

// repository is the part of a restic repository that a Rebuild reads.
type repository interface {
	backups(ctx context.Context) ([]savedBackup, error) // lists all backups in the repository, oldest first
	Dump(ctx context.Context, id, path string, w io.Writer) error
}

// savedBackup is a backup of a mesh, or of one of its copies.
type savedBackup struct {
	id, mesh, subject string
	taken             time.Time
	meshID            string // empty if an earlier release made the backup
	formerMeshes      []string
}

// PlanRebuild reads the last backup of a lost mesh, and changes nothing. It needs Linux and restic. The agent's host must
// be in no mesh, in an empty mesh of the same name, or in the mesh of an earlier Rebuild.
func (c *Client) PlanRebuild(ctx context.Context, req RebuildRequest) (*Rebuild, error) {
	host, err := c.Version(ctx)
	if err != nil {
		return nil, err
	}
	r := &Rebuild{client: c, cutoff: req.At, Creates: host.Mesh == ""}
	if r.repo, err = openRepository(req); err != nil {
		return nil, err
	}

	defer c.showProgress("")
	c.showProgress("reading the repository")
	list, err := r.repo.backups(ctx)
	if err != nil {
		return nil, err
	}

	name, id, _ := strings.Cut(req.Mesh, "@")
	if r.Mesh, err = chooseMesh(list, name, host.Mesh); err != nil {
		return nil, err
	}
	if list, err = chooseAmongSameNameMeshes(list, r.Mesh, id, host.MeshID); err != nil {
		return nil, err
	}
	if !r.Creates && host.Mesh != r.Mesh {
		return nil, api.Errorf(api.CodeRejected, "recover mesh %q: host %s is in mesh %s; use a host that is in no mesh", r.Mesh, host.Host, host.Mesh)
	}

	last := lastBackups(list, r.Mesh, req.At)
	if err := r.readMeshSnapshot(ctx, last[restic.MeshSubject]); err != nil {
		return nil, err
	}
	if req.At.IsZero() && slices.ContainsFunc(list, func(b savedBackup) bool { return b.subject == restic.MeshSubject && b.taken.After(r.Taken) }) {
		c.notifyf(NoticeWarning, "backups of the mesh that are dated in the future are left out; if the clock of this host is behind, set it first")
	}

	present := state.New()
	if !r.Creates {
		if present, err = c.fetchMeshState(ctx); err != nil {
			return nil, err
		}
	}
	return r, r.planRestore(present, last)
}

// chooseMesh picks which of the backed-up meshes to rebuild, and returns its name. A name that the user requested comes
// first. Without one, it takes the only mesh in the repository, or else the mesh that the agent is in.
func chooseMesh(list []savedBackup, requested, agentMesh string) (string, error) {
	var meshes []string
	for _, b := range list {
		if b.subject == restic.MeshSubject && !slices.Contains(meshes, b.mesh) {
			meshes = append(meshes, b.mesh)
		}
	}
	slices.Sort(meshes)
	switch {
	case len(meshes) == 0:
		return "", api.Errorf(api.CodeNotFound, "recover: found no backup of a mesh; check the address, and that it is that of a backup target with a mesh block")
	case slices.Contains(meshes, requested):
		return requested, nil
	case requested != "":
		return "", api.Errorf(api.CodeNotFound, "recover mesh %q: the repository has only backups of %q", requested, meshes)
	case len(meshes) == 1:
		return meshes[0], nil
	case slices.Contains(meshes, agentMesh):
		return agentMesh, nil
	}
	return "", &MeshChoiceError{meshes}
}

// lastBackups returns the newest backup of the mesh's state and of each copy, keyed by what was backed up. If a cutoff time
// is given, later backups are ignored. Without a cutoff, a backup dated in the future is used only as a last resort.
func lastBackups(list []savedBackup, mesh string, cutoff time.Time) map[string]savedBackup {
	last, horizon := map[string]savedBackup{}, time.Now().Add(series.ClockSkew)
	for _, b := range list {
		earlier, found := last[b.subject]
		tooNew := b.taken.Truncate(time.Second).After(cutoff)
		if cutoff.IsZero() {
			tooNew = found && b.taken.After(horizon) && !earlier.taken.After(horizon)
		}
		if b.mesh == mesh && !tooNew {
			last[b.subject] = b
		}
	}
	return last
}

// readMeshSnapshot reads the snapshot in a backup of the mesh into memory.
func (r *Rebuild) readMeshSnapshot(ctx context.Context, b savedBackup) error {
	if b.id == "" {
		return api.Errorf(api.CodeNotFound, "recover mesh %q: all its backups are newer than %s; give a later time", r.Mesh, r.cutoff.UTC().Format(time.RFC3339))
	}
	var file bytes.Buffer
	if err := r.repo.Dump(ctx, b.id, restic.MeshSnapshot, &file); err != nil {
		return err
	}
	saved, err := state.ReadBackup(&file)
	if err != nil {
		return fmt.Errorf("recover mesh %q from backup %s: %w; --at takes an older backup", r.Mesh, b.id, err)
	}
	r.Backup, r.Taken, r.savedState = b.id, b.taken, saved.State
	return nil
}

func (c *Client) fetchMeshState(ctx context.Context) (*state.State, error) {
	snap, err := c.Snapshot(ctx)
	if err != nil {
		return nil, err
	}
	b, err := state.ReadBackup(bytes.NewReader(snap.Data))
	return b.State, err
}

// planRestore works out which declarations and volumes still have to be restored. If the mesh already has declarations, they
// must come from an interrupted rebuild, which is then resumed. Every restore increments the mesh's era counter. So a
// non-empty mesh still in era 1 is in regular use, and is not overwritten.
func (r *Rebuild) planRestore(current *state.State, latestBackups map[string]savedBackup) error {
	r.Resumes = len(state.RestoreChanges(current, state.Restore{})) > 0
	if r.Resumes && current.Era() == 1 {
		return api.Errorf(api.CodeRejected, "recover mesh %s: it runs on this host and has declarations; "+
			"use a host that is in no mesh, or take this mesh back with ganglion snapshot restore", r.Mesh)
	}

	apps := current.Apps()
	if !r.Resumes {
		r.restore = r.savedState.ToRestoreCommand()
		newer := copiesBackedUpAfterMesh(latestBackups)
		for i, a := range r.restore.Apps {
			r.restore.Apps[i].Homes = assumedHomes(a, newer[a.Spec.Name])
		}
		r.Changes, r.Secrets = state.RestoreChanges(current, r.restore), len(state.SecretsOf(r.savedState).UserDefined())
		apps = r.restore.AdaptedToMesh(current).Apps
	}

	declared := map[string]bool{}
	for _, a := range apps {
		declared[a.Spec.Name] = true
		backup, _ := a.Spec.Backup()
		// This app's dump can only be loaded into a running database cluster, so its copies cannot be restored one by one.
		if a.Spec.DumpPort() != "" {
			backup.To, r.Clusters = "", append(r.Clusters, a.Spec.Name)
		}
		for _, h := range a.Homes {
			if id := (topology.CopyKey{App: a.Spec.Name, N: h.N}).String(); h.DataIsInOtherMesh() && !a.MayStartWithoutData(h) {
				r.Copies = append(r.Copies, RebuildCopy{Copy: id, Target: backup.To, Taken: latestBackups[id].taken})
			}
		}
	}

	for _, subject := range slices.Sorted(maps.Keys(latestBackups)) {
		name, _, isCopy := strings.Cut(subject, "/")
		if isCopy && !declared[name] {
			if r.Undeclared = append(r.Undeclared, subject); latestBackups[subject].taken.After(latestBackups[restic.MeshSubject].taken) {
				r.Missing = append(r.Missing, subject)
			}
		}
	}
	return nil
}

// unknownHome stands for the host of a copy that was placed after the backup of the mesh.
const unknownHome = "(unknown)"

// copiesBackedUpAfterMesh returns, by app, the numbers of the copies whose last backup is newer than that of the mesh.
func copiesBackedUpAfterMesh(latestBackups map[string]savedBackup) map[string][]int {
	newer := map[string][]int{}
	for subject, b := range latestBackups {
		var key topology.CopyKey
		if key.UnmarshalText([]byte(subject)) == nil && key.N < intent.MaxCopies && b.taken.After(latestBackups[restic.MeshSubject].taken) {
			newer[key.App] = append(newer[key.App], key.N)
		}
	}
	return newer
}

// assumedHomes returns a data record for every copy of an app that may have had data. It assumes that all their
// volumes held files. The saved mesh state cannot settle that, because a copy may have been placed or written to after the
// state was saved.
func assumedHomes(a state.App, backedUpLater []int) (homes []state.Home) {
	if !a.KeepsData() {
		return nil
	}
	declared := 1
	if a.Spec.Count != nil {
		declared = *a.Spec.Count
	} else if a.Spec.PerHost && len(a.Homes) > 0 {
		// For a per-host app, trust the recorded copies. A missing copy 0 only means that its host was removed.
		declared = 0
	}

	numbers := slices.Clone(backedUpLater)
	for n := range declared {
		numbers = append(numbers, n)
	}
	for _, h := range a.Homes {
		numbers = append(numbers, h.N)
	}
	slices.Sort(numbers)

	for _, n := range slices.Compact(numbers) {
		h, had := a.DataLocation(n)
		if !had {
			h = state.Home{N: n, Host: unknownHome}
		}
		h.Checkpoint.Filled = topology.DirSet(strings.Join(spec.VolumeDirs(a.Spec), " "))
		homes = append(homes, h)
	}
	return homes
}
