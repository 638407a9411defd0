//go:build linux

package data

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
	"github.com/ganglion-mesh/ganglion/workload"
)

const (
	// inspectEvery is how often a Keeper checks whether the volumes of its copies exist and hold files.
	inspectEvery = 2 * time.Second
	// checkpointEvery is the minimum time between checkpoints that only record new writes to a copy's data. Each checkpoint
	// costs a Raft entry.
	checkpointEvery = 30 * time.Second
)

// dataMarker is the content of the file that records which data a copy's directory holds.
type dataMarker struct {
	ID         uint64              `json:"id"` // ID of the data in the directory (topology.Data.ID); 0 if unknown
	Checkpoint topology.Checkpoint `json:"checkpoint"`
	Lineage    topology.Lineage    `json:"lineage,omitempty"` // identity and history of the data; empty while a volume is missing
}

// markerStore reads and writes the markers of a host's copies, and compares them with the directories and with the mesh's
// checkpoints. Keeper.dirMu guards it.
type markerStore struct {
	cfg     *Config
	sizedAt map[workload.CopyID]time.Time        // when each copy's size and last write time were last put into a checkpoint
	issued  map[workload.CopyID]topology.Lineage // the lineage that advanceLineage last saved for each copy, in this process
}

// assignmentOf returns the assignment of a copy with the wanted data. If s has none, the result
// names only the copy and the data.
func assignmentOf(s topology.HostAssignments, id workload.CopyID, want topology.Data) topology.Assignment {
	i := slices.IndexFunc(s.Assignments, func(a topology.Assignment) bool { return assignedCopyID(a) == id && a.Data == want })
	if i < 0 {
		return topology.Assignment{Placement: topology.Placement{App: id.App, N: id.N}, Data: want}
	}
	return s.Assignments[i]
}

func assignedCopyID(a topology.Assignment) workload.CopyID { return workload.CopyID(a.Placement.Key()) }

// readFromDisk returns the marker of a copy as it is on disk, or the zero marker.
func (ms *markerStore) readFromDisk(id workload.CopyID) (m dataMarker) {
	if durable.Read(ms.cfg.copyFilePath(id, idSuffix), fileFormat, &m) != nil {
		return dataMarker{}
	}
	return m
}

// copyIDs returns the copies that have a marker.
func (ms *markerStore) copyIDs() (ids []workload.CopyID) {
	list, _ := os.ReadDir(ms.cfg.Dir) // the directory may not exist
	for _, e := range list {
		name, ok := strings.CutSuffix(e.Name(), idSuffix)
		if id, err := workload.ParseCopyID(strings.Replace(name, ".", "/", 1)); ok && err == nil {
			ids = append(ids, id)
		}
	}
	return ids
}

// newTimelineID returns a random timeline ID. It is above all Raft indexes, which serve as the timeline IDs of transfers.
func newTimelineID() uint64 { return rand.Uint64() | 1<<63 }

// nextLineage returns the lineage for the present state of a copy's data. Normally that is the next position on the marker's
// timeline. If this process did not write the marker, it forks a new timeline: the marker may come from a restored disk, and
// its next positions may already have been used.
func (ms *markerStore) nextLineage(id workload.CopyID, m dataMarker) topology.Lineage {
	if ms.issued[id] == m.Lineage {
		return m.Lineage.Next()
	}
	return m.Lineage.Fork(newTimelineID())
}

// advanceLineage saves a copy's marker with the result of nextLineage, and returns it. After an error it returns m unchanged.
func (ms *markerStore) advanceLineage(id workload.CopyID, m dataMarker) (dataMarker, error) {
	next := m
	next.Lineage = ms.nextLineage(id, m)
	if err := ms.cfg.saveJSON(ms.cfg.copyFilePath(id, idSuffix), next); err != nil {
		return m, err
	}
	ms.issued[id] = next.Lineage
	return next, nil
}

// read returns the data marker of a copy. A lost or damaged marker is rebuilt from the mesh's checkpoint, if there is one,
// since a checkpoint proves that this host has held the data.
func (ms *markerStore) read(a topology.Assignment) (m dataMarker, err error) {
	path := ms.cfg.copyFilePath(assignedCopyID(a), idSuffix)
	err = durable.Read(path, fileFormat, &m)
	damaged := errors.Is(err, durable.ErrDamaged)
	switch {
	case err != nil && !damaged:
		return m, fmt.Errorf("find out which data %s has: %w", assignedCopyID(a), err)
	case m.ID != 0 || a.Checkpoint.Serial == 0:
		return m, nil
	case !damaged: // no marker file: leave the checkpoint empty, since the host's files may be older
		return dataMarker{ID: a.Data.ID}, nil
	}
	m = dataMarker{ID: a.Data.ID, Checkpoint: a.Checkpoint}
	ms.cfg.Logger.Warn("replace a damaged file with the mesh's record", "error", errors.Join(err, ms.cfg.saveJSON(path, m)))
	return m, nil
}

// update inspects the volumes of a copy, and saves its marker if that has changed. If starts is set, the copy is about to
// start, which counts as a change. The returned marker is valid even if it could not be saved.
func (ms *markerStore) update(a topology.Assignment, held dataMarker, starts bool) (dataMarker, error) {
	id, mesh, c, lineage := assignedCopyID(a), a.Checkpoint, held.Checkpoint, held.Lineage
	if held.ID != a.Data.ID {
		c, lineage = topology.Checkpoint{}, ""
	}

	// A marker that is behind the mesh's checkpoint means that the files were replaced by older ones.
	if c.Serial < mesh.Serial || c.Serial == mesh.Serial && c.Nonce != mesh.Nonce {
		c, lineage = mesh, lineage.Fork(newTimelineID())
		c.Loss = newDataLoss("the files of " + ms.cfg.Host + " were older than the mesh's record, as after a restore from a backup")
	} else if c.Serial == 0 {
		c = mesh // start from the mesh's checkpoint, which describes the data from before a move
	}

	loss := c.Loss
	if len(a.Spec.Volumes) > 0 {
		c = ms.inspectVolumes(id, a.Spec, c)
	}
	if c.Missing != "" {
		lineage = ""
	} else if lineage == "" || c.Loss != loss { // begin a new lineage: the files may not descend from any known state
		lineage = a.Lineage.Anew(newTimelineID())
	}

	if u := ms.cfg.Usage(id); !u.Written.IsZero() && time.Since(ms.sizedAt[id]) >= checkpointEvery && (u.Bytes != c.Bytes || u.Written.UnixMilli() != c.Written) {
		c.Bytes, c.Written, ms.sizedAt[id] = u.Bytes, u.Written.UnixMilli(), time.Now()
	}

	// Increment the checkpoint's serial number only after the mesh has recorded the previous checkpoint.
	if c.Serial == mesh.Serial && (starts || c != mesh || c.Serial == 0) {
		c.Serial, c.Nonce = c.Serial+1, rand.Uint32()
	}

	m := dataMarker{a.Data.ID, c, lineage}
	if m == held {
		return m, nil
	}
	err := ms.cfg.saveJSON(ms.cfg.copyFilePath(id, idSuffix), m)
	if err == nil && c.Loss != held.Checkpoint.Loss && c.Loss != mesh.Loss {
		ms.cfg.Logger.Warn("a copy may have lost writes", "copy", id.String(), "why", c.Loss.Why)
	}
	return m, err
}

func newDataLoss(why string) topology.Loss { return topology.Loss{Nonce: rand.Uint32(), Why: why} }

// inspectVolumes returns the checkpoint c, updated with which volumes of a copy hold files and which are missing. A missing volume
// stays missing until it holds files again, because a driver may have recreated its directory.
func (ms *markerStore) inspectVolumes(id workload.CopyID, app intent.App, c topology.Checkpoint) topology.Checkpoint {
	before := c
	c.Filled, c.Missing = "", ""
	for _, dir := range app.VolumeDirs() {
		err := readOneDirEntry(filepath.Join(ms.cfg.Dirs.CopyDir(id), dir))
		gone := before.Filled.Has(dir) && errors.Is(err, fs.ErrNotExist)
		if gone && !before.Missing.Has(dir) {
			c.Loss = newDataLoss("its directory " + dir + " was missing on " + ms.cfg.Host)
		}
		if err == nil && !before.Filled.Has(dir) { // otherwise a power cut could leave a marker for a directory that never reached the disk
			_ = flushDirAndParents(filepath.Join(ms.cfg.Dirs.CopyDir(id), dir))
		}
		switch {
		case gone, err != nil && before.Missing.Has(dir):
			if !app.BeginsEmpty() {
				c.Filled, c.Missing = c.Filled.With(dir), c.Missing.With(dir)
			}
		case err == nil, before.Filled.Has(dir) && !errors.Is(err, io.EOF): // a volume that had files and is now unreadable still counts as filled
			c.Filled = c.Filled.With(dir)
		}
	}
	return c
}

// readOneDirEntry reads one entry of a directory. It returns io.EOF for an empty one.
func readOneDirEntry(dir string) error {
	f, err := os.OpenFile(dir, os.O_RDONLY|syscall.O_DIRECTORY, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	_, err = f.Readdirnames(1)
	return err
}

// updateAll updates the data markers of all assigned copies, and returns the checkpoints that the mesh has not recorded. It
// returns only checkpoints that are saved on disk. Otherwise the mesh could get ahead of the disk, and after a restart the
// host would look as if it had been restored from a backup.
func (ms *markerStore) updateAll(s topology.HostAssignments, hasArrived func(workload.CopyID, topology.Data) bool) (checkpoints []topology.CopyCheckpoint) {
	for id, at := range ms.sizedAt {
		if time.Since(at) >= checkpointEvery {
			delete(ms.sizedAt, id)
		}
	}

	for _, a := range s.Assignments {
		if a.Data.ID == 0 || hasArrived(assignedCopyID(a), a.Data) {
			continue
		}
		m, err := ms.read(a)
		// A marker is normally written when a copy starts. Write it here for a copy that got its first volume while running.
		adopt := m.ID < a.Data.ID && a.Data.Origin == topology.DataFound && ms.cfg.Runs(a.Placement)
		if err != nil || m.ID != a.Data.ID && !adopt {
			continue // the copy's next start handles this marker
		}
		if m, err = ms.update(a, m, false); err != nil {
			ms.cfg.Logger.Debug("save a checkpoint", "error", err)
		} else if m.Checkpoint.Serial > a.Checkpoint.Serial {
			checkpoints = append(checkpoints, topology.CopyCheckpoint{Copy: a.Placement.Key(), Data: m.ID, Checkpoint: m.Checkpoint})
		}
	}
	return checkpoints
}
