package copies

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// Volumes provides the directories of shared volumes.
type Volumes interface {
	// CopyDir returns the directory of a copy. It does not block.
	CopyDir(id workload.CopyID) string
	// Share makes a directory in a volume of a copy ready to be mounted; see volumes.Manager.Share.
	Share(ctx context.Context, id workload.CopyID, dir, subdir string, starts bool) error
}

// noVolumes is the Volumes of a host that keeps no data.
type noVolumes struct{}

func (noVolumes) CopyDir(id workload.CopyID) string { return id.String() }

func (noVolumes) Share(context.Context, workload.CopyID, string, string, bool) error {
	return errors.New("this host keeps no data")
}

// needsBindMount reports whether a volume is passed to the driver as a bind mount.
func needsBindMount(v intent.Volume) bool {
	return v.Path != "" && (v.Shared || v.From != "" || v.ReadOnly || v.File != "")
}

// dataWaitReason explains why the copy cannot start if it mounts another app's volume that is not available on this host.
// Otherwise it returns "".
func (a copyAssignment) dataWaitReason() string {
	for _, b := range a.borrowed {
		if b.Data.ID == 0 {
			return fmt.Sprintf("volume %s waits for the data of %s, which is not on this host, or is not shared", b.Volume, b.Lender)
		}
	}
	return ""
}

// volumeBinds returns the bind mounts for volumes that the driver cannot mount in its usual way. These are volumes shared
// between apps, read-only volumes, and mounts of a single file.
func (r *runner) volumeBinds(ctx context.Context, fastRestart bool) (binds []workload.Bind, err error) {
	assigned, volumes := &r.assignment, r.volumes()
	if why := assigned.dataWaitReason(); why != "" {
		return nil, errors.New(why)
	}
	for _, name := range slices.Sorted(maps.Keys(assigned.app.Volumes)) {
		v := assigned.app.Volumes[name]
		if !needsBindMount(v) {
			continue
		}
		owner, dir := r.id.ParentCopy(), assigned.app.VolumeDir(name)
		if i := slices.IndexFunc(assigned.borrowed, func(b state.Borrowed) bool { return b.Volume == name }); i >= 0 {
			owner, dir = workload.CopyID(assigned.borrowed[i].Lender), assigned.borrowed[i].Dir
		} else if v.From != "" {
			return nil, fmt.Errorf("mount volume %s: the leader has not named its data", name)
		}
		if err := volumes.Share(ctx, owner, dir, v.Subdir, !fastRestart && owner != r.id); err != nil {
			failed := fmt.Errorf("volume %s has its files in the data of %s", name, owner)
			if permanent, ok := errors.AsType[*workload.StartError](err); ok {
				return nil, &workload.StartError{ID: r.id, Err: fmt.Errorf("%w: %w", failed, permanent.Err)}
			}
			return nil, fmt.Errorf("%w: %w", failed, err)
		}
		binds = append(binds, workload.Bind{
			Source: volumes.CopyDir(owner), Below: path.Join(dir, v.Subdir, v.File), Path: v.Path, ReadOnly: v.ReadOnly,
			Fill: v.File == "" && (v.Subdir == "" || !v.ReadOnly),
		})
	}
	return binds, nil
}

// ownersOfWritableVolumes returns the other copies whose volumes this copy mounts for writing.
func (a copyAssignment) ownersOfWritableVolumes() (ids []workload.CopyID) {
	for _, b := range a.borrowed {
		if id := workload.CopyID(b.Lender); id != a.id && !a.app.Volumes[b.Volume].ReadOnly && !slices.Contains(ids, id) {
			ids = append(ids, id)
		}
	}
	return ids
}

// copiesWritingToDirOf returns the copies that can write to the directory of a copy, sorted. These are the copy itself, the
// copies that are assigned one of its volumes for writing, those that still run with such a volume mounted, and the one-off
// commands that have such a volume or that directory.
func (m *Manager) copiesWritingToDirOf(id workload.CopyID) []workload.CopyID {
	ids, dir := []workload.CopyID{id}, m.cfg.Volumes.CopyDir(id)
	m.mu.Lock()
	defer m.mu.Unlock()
	for other, o := range m.assignments {
		if slices.Contains(o.ownersOfWritableVolumes(), id) {
			ids = append(ids, other)
		}
	}
	for other, r := range m.runners {
		if inst := r.published.st.Instance; inst != nil &&
			slices.ContainsFunc(inst.Spec.Binds, func(b workload.Bind) bool { return b.Source == dir && !b.ReadOnly }) {
			ids = append(ids, other)
		}
	}
	for oneOff, owners := range m.oneOffWriters.dirs {
		if slices.Contains(owners, id) {
			ids = append(ids, oneOff)
		}
	}
	slices.SortFunc(ids, workload.CopyID.Compare)
	return slices.Compact(ids)
}

// WritersStopped reports whether all copies that can write to the given copy's directory are stopped, judging by the given
// reports. It also returns the sum of their generations and of the one-off commands so far.
// That number changes with each new start, which shows the caller that the data may have changed.
func (m *Manager) WritersStopped(reports []CopyReport, id workload.CopyID) (generationSum uint64, stopped bool) {
	generationSum = m.oneOffStarts(id)
	writers := m.copiesWritingToDirOf(id)
	if slices.ContainsFunc(writers, workload.CopyID.IsOneOff) {
		return 0, false
	}
	for _, c := range reports {
		if !slices.Contains(writers, c.ID) && c.ID.ParentCopy() != id {
			continue
		}
		if generationSum += c.Generation; c.Pid != 0 || !c.IsStopped() && c.State != topology.CopyFailed && c.State != topology.CopyPending {
			return 0, false
		}
	}
	return generationSum, true
}

// hostPathBinds returns the bind mounts for the host paths that the app declares. The host's permission is checked again at
// each start.
func (r *runner) hostPathBinds(context.Context, bool) (binds []workload.Bind, err error) {
	for _, mountPath := range slices.Sorted(maps.Keys(r.assignment.app.Mounts)) {
		b, ok, err := r.m.cfg.HostPath(r.assignment.app.Mounts[mountPath])
		if err != nil {
			return nil, &workload.StartError{ID: r.id, Err: err}
		}
		if b.Path = mountPath; ok {
			binds = append(binds, b)
		}
	}
	return binds, nil
}

func refuseHostPath(m intent.Mount) (workload.Bind, bool, error) {
	return workload.Bind{}, false, fmt.Errorf("mount %s: this host allows no paths", m.Host)
}
