package agent

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/agent/internal/reflexer"
	"github.com/ganglion-mesh/ganglion/internal/copies"
	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
	"github.com/ganglion-mesh/ganglion/internal/packages/artifact"
	"github.com/ganglion-mesh/ganglion/internal/workload/masks"
	"github.com/ganglion-mesh/ganglion/internal/workload/scratch"
)

// store holds the agent's own files in the data directory. Each file is written whole to a
// temporary name, flushed and renamed, so that a crash leaves the old or the new one.
type store struct {
	dir  string
	lock *os.File
}

// lockName is the first file that an agent creates in its data directory.
const lockName = "lock"

// openStore creates the data directory and locks it for this process.
func openStore(dir string) (*store, error) {
	if err := os.MkdirAll(dir, 0o711); err != nil {
		return nil, fmt.Errorf("make data_dir: %w", err)
	}
	if err := os.Chmod(dir, 0o711); err != nil { //nolint:gosec // copies must reach their own directories below it
		return nil, fmt.Errorf("make data_dir: %w", err)
	}
	lock, err := os.OpenFile(filepath.Join(dir, lockName), os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, fmt.Errorf("lock data_dir: %w", err)
	}
	if err := lockFile(lock); err != nil {
		lock.Close()
		return nil, fmt.Errorf("lock data_dir %s: another agent uses it; stop that one or set another data_dir", dir)
	}
	return &store{dir: dir, lock: lock}, nil
}

// lockTimeout is how long a new agent waits for the lock. The lock can outlive a killed agent, because a child process
// holds it between fork and exec.
const lockTimeout = 2 * time.Second

func lockFile(f *os.File) error {
	tick := time.NewTicker(20 * time.Millisecond) // poll, because a blocking flock cannot be cancelled
	defer tick.Stop()
	for begun := time.Now(); ; <-tick.C {
		err := unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB)
		if err == nil || time.Since(begun) > lockTimeout {
			return err
		}
	}
}

// dataDirInUse reports whether an agent runs with a data directory.
func dataDirInUse(dir string) bool {
	lock, err := os.Open(filepath.Join(dir, "lock"))
	if err != nil {
		return false
	}
	defer lock.Close()
	return errors.Is(unix.Flock(int(lock.Fd()), unix.LOCK_SH|unix.LOCK_NB), unix.EWOULDBLOCK)
}

func (s *store) close() error { return s.lock.Close() }

// path returns the path of a file or directory below the data directory.
func (s *store) path(name string) string { return filepath.Join(s.dir, name) }

const (
	fileAssignments = "slice.json"
	fileWatermark   = "watermark.json"
	fileSuperseded  = "superseded.snap" // the state of a Raft log that a recovery has replaced
	filePorts       = "ports.json"
	filePeers       = "peers.json"
	fileNetwork     = "network.json" // the network in which the agent prefers to choose its address
	fileAddress     = "address.json" // the address at which a leader last heard from this host
	fileNames       = "names.json"
	fileSecrets     = "secrets.json"
	fileMasks       = masks.FileName
	fileBoot        = "boot.json"

	fileFreeze        = "freeze.json"
	fileFreezeRequest = "freeze" // its presence requests a freeze

	fileJoinKey   = "joinkey.json"  // the key that this host enrols with
	fileFounding  = "founding.json" // commands that a new mesh must still commit
	fileDeparture = "left.json"     // how this host has left its last mesh

	fileHostBlocks = "host-blocks.json" // its presence records that this host has joined with Config.HostBlocksOnJoin

	// fileFormat is the latest format of these files. Each file records its format.
	fileFormat = 1

	fileDuplicate = "duplicate.json" // records that another machine uses this host's identity
	fileRenamed   = "renamed.json"   // the new name of a cloned host that has received its own identity
)

// leaveMesh removes all files that tie this host to its mesh. It first renames the identity away: after a crash the host
// is then no member, and the next start removes the rest.
func (s *store) leaveMesh() error {
	if err := s.remove(fileJoinKey); err != nil {
		return err
	}
	err := os.RemoveAll(s.path(dirLeft))
	if err == nil {
		err = os.Rename(s.path(dirIdentity), s.path(dirLeft))
	}
	if err == nil {
		err = durable.SyncDir(s.dir)
	}
	if err != nil {
		return fmt.Errorf("remove identity: %w", err)
	}
	return s.removeMeshFiles()
}

// hasOrphanedMeshData reports whether a host without an identity has the data of a mesh that it never left.
func (s *store) hasOrphanedMeshData() bool {
	return !s.exists(dirLeft) && (s.exists(fileAssignments) || s.exists(dirRaft))
}

func (s *store) exists(name string) bool {
	_, err := os.Lstat(s.path(name))
	return err == nil
}

// removeMeshFiles removes the remaining mesh state of a host without an identity.
func (s *store) removeMeshFiles() error {
	var errs []error
	for _, name := range []string{
		dirIdentity, fileDuplicate, dirRaft, fileWatermark, durable.SpareDir, dirSerf, fileFounding,
		fileAssignments, fileNames, fileSecrets, fileMasks, fileBoot, filePeers, fileNetwork,
		fileAddress, fileHostBlocks, fileFreeze, fileAlerts, dirEvents, dirStream, dirRestic, dirMeshBackup,
		dirProofImage, dirLoads, scratch.DirName, filepath.Join(reflexer.Dir, reflexer.AddressesFile),
	} {
		errs = append(errs, os.RemoveAll(s.path(name)), os.RemoveAll(s.path(name+durable.DamagedSuffix)))
	}
	errs = append(errs, copies.RemoveSavedState(s.dir), artifact.RemoveStore(s.path(dirArtifacts)))
	if err := errors.Join(append(errs, durable.SyncDir(s.dir))...); err != nil {
		return err
	}
	return os.RemoveAll(s.path(dirLeft)) // removed last: after a crash, it shows that the other files must still be removed
}

// remove durably removes a file, and a damaged version that was set aside. A missing file is
// not an error.
func (s *store) remove(name string) error {
	_ = os.Remove(s.path(name + durable.DamagedSuffix))
	err := os.Remove(s.path(name))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err == nil {
		err = durable.SyncDir(s.dir)
	}
	if err != nil {
		return fmt.Errorf("remove %s: %w", s.path(name), err)
	}
	return nil
}

func (s *store) save(name string, v any) error {
	b, err := durable.Marshal(fileFormat, v)
	if err != nil {
		return fmt.Errorf("write %s: %w", name, err)
	}
	if err := durable.Replace(s.path(name), b, 0o600); err != nil {
		return fmt.Errorf("write %s: %w", s.path(name), err)
	}
	return nil
}
