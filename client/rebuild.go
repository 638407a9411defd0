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
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/workload/restic"
)

// RebuildRequest names the backup from which a mesh returns that has lost all its hosts.
type RebuildRequest struct {
	Repository string // as restic takes it
	Password   string
	Environ    []string  // as os.Environ; restic gets the variables of its storage services
	Mesh       string    // empty: the only one in the repository, or that of the agent
	At         time.Time // no backup is newer; zero: the last ones
}

// MeshChoiceError is the error of PlanRebuild if the request has to name one of several meshes.
type MeshChoiceError struct{ Meshes []string }

func (e *MeshChoiceError) Error() string {
	return fmt.Sprintf("the repository has backups of the meshes %q; name one with --mesh", e.Meshes)
}

// Rebuild is the plan to bring a mesh back on the agent's host. It holds the keys of the lost mesh.
type Rebuild struct {
	Mesh   string
	Backup string    // restic's id of the backup of the mesh
	Taken  time.Time // of that backup
	// Creates is set if the host is in no mesh yet.
	Creates bool
	// Resumes is set if the declarations are back already. They then stay as they are.
	Resumes    bool
	Changes    []intent.Change
	Secrets    int
	Copies     []RebuildCopy // that wait for their data
	Undeclared []string      // copies that have backups in the repository, of apps that the backup of the mesh lacks
	// Missing lists those of them that were backed up after the mesh. The others are of deleted apps.
	Missing []string

	client  *Client
	repo    repository
	at      time.Time
	saved   *topology.State
	restore topology.Restore
}

// RebuildCopy is a copy whose data a Rebuild is to bring back.
type RebuildCopy struct {
	Copy   string
	Target string    // empty: its app declares no backup
	Taken  time.Time // of its last backup in the repository of the request; zero: it has none there
}

// repository is the part of a restic repository that a Rebuild reads.
type repository interface {
	backups(ctx context.Context) ([]savedBackup, error) // oldest first
	Dump(ctx context.Context, id, path string, w io.Writer) error
}

// savedBackup is a backup of a mesh, or of one of its copies.
type savedBackup struct {
	id, mesh, subject string
	taken             time.Time
}

// PlanRebuild reads the last backup of a lost mesh, and changes nothing. It needs Linux and restic.
// The agent's host is in no mesh, in an empty one of the same name, or in that of an earlier Rebuild.
func (c *Client) PlanRebuild(ctx context.Context, req RebuildRequest) (*Rebuild, error) {
	host, err := c.Version(ctx)
	if err != nil {
		return nil, err
	}
	r := &Rebuild{client: c, at: req.At, Creates: host.Mesh == ""}
	if r.repo, err = openRepository(req); err != nil {
		return nil, err
	}
	defer c.progress("")
	c.progress("reading the repository")
	list, err := r.repo.backups(ctx)
	if err != nil {
		return nil, err
	}
	if r.Mesh, err = chooseMesh(list, req.Mesh, host.Mesh); err != nil {
		return nil, err
	}
	if !r.Creates && host.Mesh != r.Mesh {
		return nil, api.Errorf(api.CodeRejected, "recover mesh %q: host %s is in mesh %s; use a host that is in no mesh", r.Mesh, host.Host, host.Mesh)
	}
	last := lastBackups(list, r.Mesh, req.At)
	if err := r.readSaved(ctx, last[restic.MeshSubject]); err != nil {
		return nil, err
	}
	present := topology.New()
	if !r.Creates {
		if present, err = c.presentState(ctx); err != nil {
			return nil, err
		}
	}
	return r, r.plan(present, last)
}

// chooseMesh returns the mesh that is to return. own is that of the agent.
func chooseMesh(list []savedBackup, wanted, own string) (string, error) {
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
	case slices.Contains(meshes, wanted):
		return wanted, nil
	case wanted != "":
		return "", api.Errorf(api.CodeNotFound, "recover mesh %q: the repository has only backups of %q", wanted, meshes)
	case len(meshes) == 1:
		return meshes[0], nil
	case slices.Contains(meshes, own):
		return own, nil
	}
	return "", &MeshChoiceError{meshes}
}

// lastBackups returns the last backup of each subject of a mesh, up to a time unless that is zero.
func lastBackups(list []savedBackup, mesh string, at time.Time) map[string]savedBackup {
	last := map[string]savedBackup{}
	for _, b := range list {
		if b.mesh == mesh && (at.IsZero() || !b.taken.Truncate(time.Second).After(at)) {
			last[b.subject] = b
		}
	}
	return last
}

// readSaved reads the snapshot in a backup of the mesh into memory.
func (r *Rebuild) readSaved(ctx context.Context, b savedBackup) error {
	if b.id == "" {
		return api.Errorf(api.CodeNotFound, "recover mesh %q: all its backups are newer than %s; give a later time", r.Mesh, r.at.UTC().Format(time.RFC3339))
	}
	var file bytes.Buffer
	if err := r.repo.Dump(ctx, b.id, restic.MeshSnapshot, &file); err != nil {
		return err
	}
	saved, err := topology.ReadBackup(&file)
	if err != nil {
		return fmt.Errorf("recover mesh %q from backup %s: %w; --at takes an older backup", r.Mesh, b.id, err)
	}
	r.Backup, r.Taken, r.saved = b.id, b.taken, saved.State
	return nil
}

func (c *Client) presentState(ctx context.Context) (*topology.State, error) {
	snap, err := c.Snapshot(ctx)
	if err != nil {
		return nil, err
	}
	b, err := topology.ReadBackup(bytes.NewReader(snap.Data))
	return b.State, err
}

// plan lists the declarations and volumes that the present mesh still lacks. One commit restores all
// declarations and raises the era, so declarations in era 1 do not come from a rebuild.
func (r *Rebuild) plan(present *topology.State, last map[string]savedBackup) error {
	r.Resumes = len(topology.RestoreChanges(present, topology.Restore{})) > 0
	if r.Resumes && present.Era() == 1 {
		return api.Errorf(api.CodeRejected, "recover mesh %s: it runs on this host and has declarations; use a host that is in no mesh, or take this mesh back with ganglion snapshot restore", r.Mesh)
	}
	apps := present.Apps()
	if !r.Resumes {
		r.restore = r.saved.Restoration()
		for i, a := range r.restore.Apps {
			r.restore.Apps[i].Homes = assumedHomes(a, last)
		}
		r.Changes, r.Secrets = topology.RestoreChanges(present, r.restore), len(topology.SecretsOf(r.saved).OfUsers())
		apps = r.restore.Into(present).Apps
	}
	for _, a := range apps {
		backup, _ := a.Spec.Backup()
		for _, h := range a.Homes {
			if id := (topology.CopyKey{App: a.Spec.Name, N: h.N}).String(); h.Foreign() && !a.BeginsWithout(h) {
				r.Copies = append(r.Copies, RebuildCopy{Copy: id, Target: backup.To, Taken: last[id].taken})
			}
		}
	}
	for _, subject := range slices.Sorted(maps.Keys(last)) {
		name, _, isCopy := strings.Cut(subject, "/")
		if isCopy && !slices.ContainsFunc(apps, func(a topology.App) bool { return a.Spec.Name == name }) {
			if r.Undeclared = append(r.Undeclared, subject); last[subject].taken.After(last[restic.MeshSubject].taken) {
				r.Missing = append(r.Missing, subject)
			}
		}
	}
	return nil
}

// unknownHome stands for the host of a copy that was placed after the backup of the mesh.
const unknownHome = "(unknown)"

// assumedHomes returns a home with files for each copy of an app that may have had data. The backup
// of the mesh can be older than a copy's first file, and even than its placement.
func assumedHomes(a topology.App, last map[string]savedBackup) (homes []topology.Home) {
	if !a.KeepsData() {
		return nil
	}
	declared := 1
	if a.Spec.Count != nil {
		declared = *a.Spec.Count
	} else if a.Spec.PerHost && len(a.Homes) > 0 {
		declared = 0 // the numbers of removed hosts are gaps
	}
	for n := range intent.MaxCopies {
		h, had := a.Home(n)
		if !had {
			h = topology.Home{N: n, Host: unknownHome}
		}
		backup := last[topology.CopyKey{App: a.Spec.Name, N: n}.String()]
		if had || n < declared || backup.taken.After(last[restic.MeshSubject].taken) {
			h.Checkpoint.Filled = topology.DirSet(strings.Join(a.Spec.VolumeDirs(), " "))
			homes = append(homes, h)
		}
	}
	return homes
}
