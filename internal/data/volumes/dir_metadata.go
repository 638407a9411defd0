//go:build linux

package volumes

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

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
	"github.com/ganglion-mesh/ganglion/internal/spec"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

const (
	// inspectEvery is how often a Manager checks whether the volumes of its copies exist and hold files.
	inspectEvery = 2 * time.Second
	// checkpointEvery is the minimum time between checkpoints that only record new writes to a copy's data. Each checkpoint
	// costs a Raft entry.
	checkpointEvery = 30 * time.Second
)

// copyDirMetadata is the content of the file that records which data a copy's directory holds.
type copyDirMetadata struct {
	ID         uint64           `json:"id"` // ID of the data in the directory (state.Data.ID); 0 if unknown
	Checkpoint state.Checkpoint `json:"checkpoint"`
	Lineage    topology.Lineage `json:"lineage,omitempty"` // identity and history of the data; empty while a volume is missing
}

// dirMetadataStore manages one small metadata file for each copy, which says what data the copy's directory holds. Comparing it
// with the volumes and with the leader's record reveals lost or rolled-back data. Manager.dirMu guards it.
type dirMetadataStore struct {
	cfg              *Config
	sizedAt          map[workload.CopyID]time.Time        // when each copy's disk usage was last recorded; limits the rate of updates
	lastSavedLineage map[workload.CopyID]topology.Lineage // the lineage that this agent process last saved for each copy
}

// assignmentWithData finds the assignment that has both the given copy and the given data. If there is none, it returns a stub
// with only those two set.
func assignmentWithData(s state.HostAssignments, id workload.CopyID, wantedData state.Data) state.Assignment {
	i := slices.IndexFunc(s.Assignments, func(a state.Assignment) bool { return assignedCopyID(a) == id && a.Data == wantedData })
	if i < 0 {
		return state.Assignment{Placement: state.Placement{App: id.App, N: id.N}, Data: wantedData}
	}
	return s.Assignments[i]
}

func assignedCopyID(a state.Assignment) workload.CopyID { return workload.CopyID(a.Placement.Key()) }

// readFromDisk reads the metadata file of a copy's data directory. It returns the zero value if the file is missing or
// unreadable.
func (ms *dirMetadataStore) readFromDisk(id workload.CopyID) (m copyDirMetadata) {
	if durable.Read(ms.cfg.copyFilePath(id, idSuffix), fileFormat, &m) != nil {
		return copyDirMetadata{}
	}
	return m
}

// copyIDs lists the copies that have a metadata file on this host.
func (ms *dirMetadataStore) copyIDs() (ids []workload.CopyID) {
	list, _ := os.ReadDir(ms.cfg.Dir) // the directory may not exist
	for _, e := range list {
		name, ok := strings.CutSuffix(e.Name(), idSuffix)
		if id, err := workload.ParseCopyID(strings.Replace(name, ".", "/", 1)); ok && err == nil {
			ids = append(ids, id)
		}
	}
	return ids
}

// newTimelineID returns a random ID for a new branch of a copy's lineage, like a timeline in PostgreSQL. Branches
// created by transfers use Raft indexes as IDs, so the top bit is set to avoid collisions.
func newTimelineID() uint64 { return rand.Uint64() | 1<<63 }

// nextDataVersion returns the data's lineage, extended by one version for its present state. It normally increments a counter.
// If the saved lineage predates this agent process, it starts a new branch instead. The disk may have been rolled back, in
// which case the next counter values have already been used.
func (ms *dirMetadataStore) nextDataVersion(id workload.CopyID, m copyDirMetadata) topology.Lineage {
	if ms.lastSavedLineage[id] == m.Lineage {
		return m.Lineage.Next()
	}
	return m.Lineage.Fork(newTimelineID())
}

// saveNextDataVersion adds a new version to the lineage of a copy's data, and saves it in the copy's metadata file. It returns
// the new metadata, or the old on an error.
func (ms *dirMetadataStore) saveNextDataVersion(id workload.CopyID, m copyDirMetadata) (copyDirMetadata, error) {
	next := m
	next.Lineage = ms.nextDataVersion(id, m)
	if err := ms.cfg.saveJSON(ms.cfg.copyFilePath(id, idSuffix), next); err != nil {
		return m, err
	}
	ms.lastSavedLineage[id] = next.Lineage
	return next, nil
}

// read returns the metadata of a copy's data directory. If the file is missing or damaged, it is rebuilt from what this host
// last reported to the leader. That is safe because such a report proves that the data was on this host.
func (ms *dirMetadataStore) read(a state.Assignment) (m copyDirMetadata, err error) {
	path := ms.cfg.copyFilePath(assignedCopyID(a), idSuffix)
	err = durable.Read(path, fileFormat, &m)
	damaged := errors.Is(err, durable.ErrDamaged)
	switch {
	case err != nil && !damaged:
		return m, fmt.Errorf("find out which data %s has: %w", assignedCopyID(a), err)
	case m.ID != 0 || a.Checkpoint.Serial == 0:
		return m, nil
	// The file is missing, perhaps because the disk was restored from an old backup. Recover only the data's ID, and do not
	// assume that the data is as recent as the leader believes.
	case !damaged:
		return copyDirMetadata{ID: a.Data.ID}, nil
	}
	m = copyDirMetadata{ID: a.Data.ID, Checkpoint: a.Checkpoint}
	ms.cfg.Logger.Warn("replace a damaged file with the mesh's record", "error", errors.Join(err, ms.cfg.saveJSON(path, m)))
	return m, nil
}

// refreshFromVolumes inspects a copy's volumes, and rewrites its metadata file if anything has changed. A copy that is about to start
// always counts as a change. The returned metadata is valid even if it could not be saved.
func (ms *dirMetadataStore) refreshFromVolumes(a state.Assignment, saved copyDirMetadata, copyIsStarting bool) (copyDirMetadata, error) {
	id, leaderCheckpoint, c, lineage := assignedCopyID(a), a.Checkpoint, saved.Checkpoint, saved.Lineage
	if saved.ID != a.Data.ID {
		c, lineage = state.Checkpoint{}, ""
	}

	// The version on disk is older than, or different from, the one that this host last reported to the leader. So the disk
	// was rolled back, and writes may be lost.
	if c.Serial < leaderCheckpoint.Serial || c.Serial == leaderCheckpoint.Serial && c.Nonce != leaderCheckpoint.Nonce {
		c, lineage = leaderCheckpoint, lineage.Fork(newTimelineID())
		c.Loss = newDataLoss("the files of " + ms.cfg.Host + " were older than the mesh's record, as after a restore from a backup")
	} else if c.Serial == 0 {
		c = leaderCheckpoint // no local record yet, as after a move: continue from the leader's record
	}

	loss := c.Loss
	if len(a.Spec.Volumes) > 0 {
		c = ms.recordFilledAndLostVolumes(id, a.Spec, c)
	}
	if c.Missing != "" {
		lineage = ""
	} else if lineage == "" || c.Loss != loss { // the files may be unrelated to any earlier version, so start a new lineage
		lineage = a.Lineage.RestartHistory(newTimelineID())
	}

	if u := ms.cfg.Usage(id); !u.Written.IsZero() && time.Since(ms.sizedAt[id]) >= checkpointEvery && (u.Bytes != c.Bytes || u.Written.UnixMilli() != c.Written) {
		c.Bytes, c.Written, ms.sizedAt[id] = u.Bytes, u.Written.UnixMilli(), time.Now()
	}

	// Increment the checkpoint's serial number only after the mesh has recorded the previous checkpoint.
	if c.Serial == leaderCheckpoint.Serial && (copyIsStarting || c != leaderCheckpoint || c.Serial == 0) {
		c.Serial, c.Nonce = c.Serial+1, rand.Uint32()
	}

	m := copyDirMetadata{a.Data.ID, c, lineage}
	if m == saved {
		return m, nil
	}
	err := ms.cfg.saveJSON(ms.cfg.copyFilePath(id, idSuffix), m)
	if err == nil && c.Loss != saved.Checkpoint.Loss && c.Loss != leaderCheckpoint.Loss {
		ms.cfg.Logger.Warn("a copy may have lost writes", "copy", id.String(), "why", c.Loss.Why)
	}
	return m, err
}

func newDataLoss(why string) state.Loss { return state.Loss{Nonce: rand.Uint32(), Why: why} }

// recordFilledAndLostVolumes records in the given checkpoint which volumes contain files, and which have lost their directory. A lost
// volume counts as recovered only once it contains files. An empty directory is not enough, because the driver may simply
// have recreated it.
func (ms *dirMetadataStore) recordFilledAndLostVolumes(id workload.CopyID, app intent.App, c state.Checkpoint) state.Checkpoint {
	before := c
	c.Filled, c.Missing = "", ""
	for _, dir := range spec.VolumeDirs(app) {
		err := readOneDirEntry(filepath.Join(ms.cfg.Dirs.CopyDir(id), dir))
		gone := before.Filled.Has(dir) && errors.Is(err, fs.ErrNotExist)
		if gone && !before.Missing.Has(dir) {
			c.Loss = newDataLoss("its directory " + dir + " was missing on " + ms.cfg.Host)
		}
		// Sync the directory before recording that it has files. If only that record survived a power cut, the volume would
		// be reported as lost.
		if err == nil && !before.Filled.Has(dir) {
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

// refreshAllCopies refreshes the metadata files of all assigned copies, and returns the new data versions to report to the leader.
// A version is returned only after it is saved locally. If the leader knew a version that the disk lacks, a restarted agent
// would wrongly conclude that the disk had been rolled back.
func (ms *dirMetadataStore) refreshAllCopies(
	s state.HostAssignments, hasArrived func(workload.CopyID, state.Data) bool,
) (checkpoints []state.CopyCheckpoint) {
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
		// The metadata file is normally created when a copy starts. Create it here if a running copy has just been given its
		// first volume.
		adopt := m.ID < a.Data.ID && a.Data.Origin == state.DataFound && ms.cfg.Runs(a.Placement)
		if err != nil || m.ID != a.Data.ID && !adopt {
			continue // the metadata is unreadable or for other data; the copy's next start deals with it
		}
		if m, err = ms.refreshFromVolumes(a, m, false); err != nil {
			ms.cfg.Logger.Debug("save a checkpoint", "error", err)
		} else if m.Checkpoint.Serial > a.Checkpoint.Serial {
			checkpoints = append(checkpoints, state.CopyCheckpoint{Copy: a.Placement.Key(), Data: m.ID, Checkpoint: m.Checkpoint})
		}
	}
	return checkpoints
}
