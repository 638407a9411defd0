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
	"github.com/ganglion-mesh/ganglion/internal/durable"
	"github.com/ganglion-mesh/ganglion/workload"
)

const (
	// inspectEvery is how often a Keeper looks at the volumes of its copies.
	inspectEvery = 2 * time.Second
	// checkpointEvery is how often writes alone cause a checkpoint. Each one is a Raft entry.
	checkpointEvery = 30 * time.Second
)

// marker says which data the directory of a copy holds.
type marker struct {
	ID         uint64              `json:"id"` // topology.Data.ID; 0: not known
	Checkpoint topology.Checkpoint `json:"checkpoint"`
}

// markers keeps the markers of a host's copies, and compares them with the directories and with
// the mesh's checkpoints. Keeper.settling guards it.
type markers struct {
	cfg   *Config
	sized map[workload.CopyID]time.Time // when a checkpoint last took the copy's usage
}

// assignmentOf returns the assignment of a copy with the wanted data. If s has none, the result
// names only the copy and the data.
func assignmentOf(s topology.HostAssignments, id workload.CopyID, want topology.Data) topology.Assignment {
	i := slices.IndexFunc(s.Assignments, func(a topology.Assignment) bool { return copyOf(a) == id && a.Data == want })
	if i < 0 {
		return topology.Assignment{Placement: topology.Placement{App: id.App, N: id.N}, Data: want}
	}
	return s.Assignments[i]
}

func copyOf(a topology.Assignment) workload.CopyID { return workload.CopyID(a.Placement.Key()) }

// read returns the marker of a copy. The mesh's checkpoint replaces a lost one, because it proves
// that this host has held the data.
func (ms *markers) read(a topology.Assignment) (m marker, err error) {
	path := ms.cfg.file(copyOf(a), idSuffix)
	err = durable.Read(path, fileFormat, &m)
	damaged := errors.Is(err, durable.ErrDamaged)
	switch {
	case err != nil && !damaged:
		return m, fmt.Errorf("find out which data %s has: %w", copyOf(a), err)
	case m.ID != 0 || a.Checkpoint.Serial == 0:
		return m, nil
	case !damaged: // the host's files may be from before the marker was written
		return marker{ID: a.Data.ID}, nil
	}
	m = marker{a.Data.ID, a.Checkpoint}
	ms.cfg.Logger.Warn("replace a damaged file with the mesh's record", "error", errors.Join(err, ms.cfg.save(path, m)))
	return m, nil
}

// update inspects the volumes of a copy, and saves its marker if that has changed. A start
// counts as a change. The returned marker is valid even if it could not be saved.
func (ms *markers) update(a topology.Assignment, held marker, starts bool) (marker, error) {
	id, mesh, c := copyOf(a), a.Checkpoint, held.Checkpoint
	if held.ID != a.Data.ID {
		c = topology.Checkpoint{}
	}
	if c.Serial < mesh.Serial || c.Serial == mesh.Serial && c.Nonce != mesh.Nonce {
		c = mesh
		c.Loss = newLoss("the files of " + ms.cfg.Host + " were older than the mesh's record, as after a restore from a backup")
	} else if c.Serial == 0 {
		c = mesh // a move carries the description along
	}
	if len(a.Spec.Volumes) > 0 {
		c = ms.inspect(id, a.Spec, c)
	}
	if u := ms.cfg.Usage(id); !u.Written.IsZero() && time.Since(ms.sized[id]) >= checkpointEvery && (u.Bytes != c.Bytes || u.Written.UnixMilli() != c.Written) {
		c.Bytes, c.Written, ms.sized[id] = u.Bytes, u.Written.UnixMilli(), time.Now()
	}
	if c.Serial == mesh.Serial && (starts || c != mesh || c.Serial == 0) {
		c.Serial, c.Nonce = c.Serial+1, rand.Uint32()
	}
	m := marker{a.Data.ID, c}
	if m == held {
		return m, nil
	}
	err := ms.cfg.save(ms.cfg.file(id, idSuffix), m)
	if err == nil && c.Loss != held.Checkpoint.Loss && c.Loss != mesh.Loss {
		ms.cfg.Logger.Warn("a copy may have lost writes", "copy", id.String(), "why", c.Loss.Why)
	}
	return m, err
}

func newLoss(why string) topology.Loss { return topology.Loss{Nonce: rand.Uint32(), Why: why} }

// inspect returns c with the present state of a copy's volumes. A missing volume stays missing
// until it holds files again, because a driver may have recreated its directory.
func (ms *markers) inspect(id workload.CopyID, app intent.App, c topology.Checkpoint) topology.Checkpoint {
	before := c
	c.Filled, c.Missing = "", ""
	for _, dir := range app.VolumeDirs() {
		err := readEntry(filepath.Join(ms.cfg.Dirs.CopyDir(id), dir))
		gone := before.Filled.Has(dir) && errors.Is(err, fs.ErrNotExist)
		if gone && !before.Missing.Has(dir) {
			c.Loss = newLoss("its directory " + dir + " was missing on " + ms.cfg.Host)
		}
		if err == nil && !before.Filled.Has(dir) { // or a power cut could leave a marker for a directory that never was on disk
			_ = flushPath(filepath.Join(ms.cfg.Dirs.CopyDir(id), dir))
		}
		switch {
		case gone, err != nil && before.Missing.Has(dir):
			if !app.BeginsEmpty() {
				c.Filled, c.Missing = c.Filled.With(dir), c.Missing.With(dir)
			}
		case err == nil, before.Filled.Has(dir) && !errors.Is(err, io.EOF): // unreadable is not empty
			c.Filled = c.Filled.With(dir)
		}
	}
	return c
}

// readEntry reads one entry of a directory. It returns io.EOF for an empty one.
func readEntry(dir string) error {
	f, err := os.OpenFile(dir, os.O_RDONLY|syscall.O_DIRECTORY, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	_, err = f.Readdirnames(1)
	return err
}

// missing returns an error if a volume of the copy is gone.
func (ms *markers) missing(id workload.CopyID, m marker) error {
	dir, _, _ := strings.Cut(string(m.Checkpoint.Missing), " ")
	if dir == "" {
		return nil
	}
	return fmt.Errorf("its data is missing: put %s back (ganglion cp BACKUP/. %s:%s) and run ganglion restart %s, or begin without the data: ganglion move %s %s --empty",
		filepath.Join(ms.cfg.Dirs.CopyDir(id), dir), id, filepath.Base(dir), id, id, ms.cfg.Host)
}

// updateAll updates the markers of all assigned copies, and returns the checkpoints that the mesh
// lacks. It returns only saved ones, or the host would seem restored after a restart.
func (ms *markers) updateAll(s topology.HostAssignments) (news []topology.CopyCheckpoint) {
	for id, at := range ms.sized {
		if time.Since(at) >= checkpointEvery {
			delete(ms.sized, id)
		}
	}
	for _, a := range s.Assignments {
		if a.Data.ID == 0 {
			continue
		}
		m, err := ms.read(a)
		// A copy that gets its first volume while it runs has no start that would mark it.
		adopt := m.ID < a.Data.ID && a.Data.Origin == topology.DataFound && ms.cfg.Runs(a.Placement)
		if err != nil || m.ID != a.Data.ID && !adopt {
			continue // left to the copy's start
		}
		if m, err = ms.update(a, m, false); err != nil {
			ms.cfg.Logger.Debug("save a checkpoint", "error", err)
		} else if m.Checkpoint.Serial > a.Checkpoint.Serial {
			news = append(news, topology.CopyCheckpoint{Copy: a.Placement.Key(), Data: m.ID, Checkpoint: m.Checkpoint})
		}
	}
	return news
}
