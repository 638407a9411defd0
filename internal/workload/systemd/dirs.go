//go:build linux

package systemd

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/container"
	"github.com/ganglion-mesh/ganglion/internal/workload/removed"
)

// varLib is the only directory below which PID 1 makes state directories.
const varLib = "/var/lib"

const (
	appsDir  = "apps"
	stateDir = "state" // subdirectory of a copy's directory that the copy gets as STATE_DIR
)

// dirs locates the driver's files and the directories of copies.
type dirs struct {
	units string // holds the records and environment files of units; only root can read it
	apps  string // parent of the copies' own directories, relative to /var/lib

	removed    *removed.Store
	containers *container.Host

	// These fields are set if data_dir was moved.
	oldAppsDirs      []string // former parents of the copies' directories, relative to /var/lib
	movedApps        string   // absolute path of the apps directory that was moved along with data_dir
	oldDataDirHashes []string // hashes of former data_dir paths, which appear in the names of older units
}

// makeDirs makes the directories that belong to the agent. Copies may traverse data_dir to reach their own directories,
// but cannot list it.
func makeDirs(dir string) (dirs, error) {
	d := dirs{units: filepath.Join(dir, "systemd", "units"), containers: container.NewHost(dir)}
	if err := os.MkdirAll(dir, 0o711); err != nil {
		return d, err
	}
	if err := os.Chmod(dir, 0o711); err != nil {
		return d, err
	}
	for _, sub := range []string{filepath.Dir(d.units), d.units} {
		if err := os.MkdirAll(sub, 0o700); err != nil {
			return d, err
		}
		if err := os.Chmod(sub, 0o700); err != nil {
			return d, err
		}
	}

	if err := d.findOldDataDirHashes(hashDataDirPath(dir)); err != nil {
		return d, err
	}

	d.apps = appsBelowVarLib(dir)
	apps := filepath.Join(varLib, d.apps)
	d.removed = removed.Open(apps, filepath.Join(dir, appsDir))
	if err := os.MkdirAll(filepath.Dir(apps), 0o711); err != nil {
		return d, err
	}
	copySELinuxLabel(dir, filepath.Dir(apps))
	if err := os.MkdirAll(apps, 0o711); err != nil {
		return d, err
	}
	return d, errors.Join(os.Chmod(filepath.Dir(apps), 0o711), os.Chmod(apps, 0o711)) // the umask may have removed bits from both modes
}

// copySELinuxLabel gives a directory the SELinux label of data_dir, if ganglion's SELinux policy has set that label. For
// units with DynamicUser=, systemd moves state directories to /var/lib/private. SELinux would deny that move under the
// default label of /var/lib.
func copySELinuxLabel(dataDir, dir string) {
	const name = "security.selinux"
	label := make([]byte, 256)
	if n, err := syscall.Getxattr(dataDir, name, label); err == nil && strings.Contains(string(label[:n]), ":ganglion_var_lib_t:") {
		_ = syscall.Setxattr(dir, name, label[:n], 0) // a failure shows later, when PID 1 refuses to start a copy
	}
}

// findOldDataDirHashes lets the driver recognize units that it started before data_dir was moved. Each unit name contains
// a hash of the data_dir path. This collects all hashes in the saved unit records that differ from the current one.
func (d *dirs) findOldDataDirHashes(currentHash string) error {
	entries, err := os.ReadDir(d.units)
	for _, e := range entries {
		if tag := dataDirHashOfUnit(unitOfFile(e.Name())); tag != "" && tag != currentHash && !slices.Contains(d.oldDataDirHashes, tag) {
			d.oldDataDirHashes = append(d.oldDataDirHashes, tag)
		}
	}
	return err
}

// unitOfFile returns the name of the unit that a file in the directory of unit records belongs to.
func unitOfFile(file string) string {
	for _, suffix := range []string{".new", ".json", ".env", ".orders"} {
		file = strings.TrimSuffix(file, suffix)
	}
	return file
}

// appsBelowVarLib returns the directory that holds the copies' data, relative to /var/lib. systemd requires state
// directories to be under /var/lib, and on the same file system so that it can rename them. If data_dir meets both
// conditions, the result is data_dir/apps. Otherwise it is ganglion-HASH/apps.
func appsBelowVarLib(dir string) string {
	rel, err := filepath.Rel(varLib, dir)
	if err == nil && rel != "." && filepath.IsLocal(rel) && !strings.HasPrefix(rel, "private/") && sameFileSystem(varLib, dir) {
		return filepath.Join(rel, appsDir)
	}
	return filepath.Join("ganglion-"+hashDataDirPath(dir), appsDir)
}

func sameFileSystem(a, b string) bool {
	var sa, sb syscall.Stat_t
	return syscall.Stat(a, &sa) == nil && syscall.Stat(b, &sb) == nil && sa.Dev == sb.Dev
}

// stateDirectoryName returns the value of StateDirectory= for a copy: its own directory, relative to /var/lib.
func (d dirs) stateDirectoryName(id workload.CopyID) string {
	return filepath.Join(d.apps, id.App, strconv.Itoa(id.ParentCopy().N))
}

// copyDir returns a copy's own directory. For a private user (DynamicUser=) it is a symlink to a directory that only the
// copy and root can reach.
func (d dirs) copyDir(id workload.CopyID) string {
	return filepath.Join(varLib, d.stateDirectoryName(id))
}

// makeCopyDir creates a copy's directory, with STATE_DIR and the volumes inside, if they are missing. It leaves ownership to
// systemd, which chooses the copy's uid and chowns the whole directory when the unit starts.
func (d dirs) makeCopyDir(spec workload.Spec) error {
	id := spec.ID
	if err := d.relocateCopyDir(id); err != nil {
		return err
	}

	root, err := os.OpenRoot(varLib)
	if err != nil {
		return err
	}
	defer root.Close()
	app := filepath.Join(d.apps, id.App)
	if err := root.Mkdir(app, 0o711); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	if err := root.Chmod(app, 0o711); err != nil { // the umask may have removed bits
		return err
	}

	// This path is either the copy's own directory or PID 1's link to it. The link's
	// target is below /var/lib/private.
	copyPath := d.stateDirectoryName(id)
	private := filepath.Join("private", copyPath)
	if _, err := root.Lstat(private); err == nil {
		copyPath = private
	} else if info, err := root.Lstat(copyPath); err == nil && info.Mode().Type() == fs.ModeSymlink {
		if err := errors.Join(root.Remove(copyPath), root.Mkdir(copyPath, 0o700)); err != nil { // a dangling link
			return err
		}
	} else if err := root.Mkdir(copyPath, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}

	dir, err := root.OpenRoot(copyPath)
	if err != nil {
		return err
	}
	defer dir.Close()
	inside := []string{stateDir}
	if len(spec.Volumes) > 0 {
		inside = append(inside, workload.VolumesDir)
	}
	for _, v := range spec.Volumes {
		inside = append(inside, filepath.Join(workload.VolumesDir, v.Name))
	}
	for _, name := range inside {
		if err := makeOwnedDir(dir, name); err != nil {
			return err
		}
	}
	return nil
}

const (
	nobody = 65534
	// unusedID is a placeholder uid that no user has. Giving a copy's directory to it makes systemd chown all files inside.
	// It must be outside the DynamicUser= range, or systemd would run the copy under this uid and skip the chown.
	unusedID = 65533
)

// preventIDMapping keeps systemd from giving a copy an id-mapped mount of its directory. Such a mount is noexec, and leaves
// the copy's volumes inaccessible. systemd 257 and later use one if the directory is owned by "root" or "nobody". Changing
// the owner to an unused uid makes systemd chown the files instead. The copy must be stopped.
func (d dirs) preventIDMapping(spec workload.Spec) error {
	if spec.User != "" || spec.Container != nil {
		return nil
	}
	dir, _ := d.findCopyDir(spec.ID)
	var st syscall.Stat_t
	if syscall.Lstat(dir, &st) != nil || st.Uid != 0 && st.Uid != nobody {
		return nil
	}
	return os.Lchown(dir, unusedID, unusedID)
}

// makeOwnedDir creates a missing subdirectory in a copy's directory, with the same owner as that directory. It fails if a
// volume's directory has been replaced by a symlink. The copy may have planted that, and systemd would follow it as root.
func makeOwnedDir(dir *os.Root, name string) error {
	err := dir.Mkdir(name, 0o700)
	if errors.Is(err, fs.ErrExist) {
		if name == stateDir {
			return nil
		}
		info, err := dir.Lstat(name)
		if err == nil && !info.IsDir() {
			err = fmt.Errorf("%s is not a directory; remove it", filepath.Join(dir.Name(), name))
		}
		return err
	}
	if err != nil {
		return err
	}

	info, err := dir.Stat(".")
	if err != nil {
		return err
	}
	if st, ok := info.Sys().(*syscall.Stat_t); ok {
		return dir.Lchown(name, int(st.Uid), int(st.Gid))
	}
	return nil
}

// removeCopyDir removes a copy's directory, following no link.
func (d dirs) removeCopyDir(id workload.CopyID) error {
	root, err := os.OpenRoot(varLib)
	if err != nil {
		return err
	}
	defer root.Close()

	n := strconv.Itoa(id.N)
	remove := func(root *os.Root, apps string) error {
		if err := d.removed.SoftDeleteDir(root, filepath.Join(apps, id.App, n), id.App, n); err != nil {
			return err
		}
		_ = root.Remove(filepath.Join(apps, id.App)) // fails, as it should, while other copies of the app have directories
		return nil
	}

	var errs []error
	for _, apps := range append([]string{d.apps}, d.oldAppsDirs...) {
		errs = append(errs, remove(root, apps), remove(root, filepath.Join("private", apps)))
	}
	if d.movedApps != "" && isDir(filepath.Join(d.movedApps, id.App, n)) {
		copied, err := os.OpenRoot(d.movedApps)
		if err != nil {
			return errors.Join(append(errs, err)...)
		}
		defer copied.Close()
		errs = append(errs, remove(copied, "."))
	}
	return errors.Join(errs...)
}

// recordFormat is the format of the records of units.
const recordFormat = 1

// unitRecord describes a unit for the next agent process. It need not survive a
// reboot, because units do not.
type unitRecord struct {
	Spec  workload.Spec `json:"spec"`
	Start int           `json:"start"`
}

func (d dirs) recordFile(unit string) string { return filepath.Join(d.units, unit+".json") }

// envFile returns the path of a unit's environment file. PID 1 reads it at each start, even while no agent runs.
func (d dirs) envFile(unit string) string { return filepath.Join(d.units, unit+".env") }

// leaseKeeperSocketPath returns the path of the control socket of the process that supervises a singleton copy in the given unit.
func (d dirs) leaseKeeperSocketPath(unit string) string {
	return filepath.Join(d.units, unit+".orders")
}

func (d dirs) writeRecord(unit string, r unitRecord) error {
	b, err := durable.Marshal(recordFormat, r)
	if err != nil {
		return err
	}
	return durable.ReplaceNoSync(d.recordFile(unit), b, 0o600)
}

func (d dirs) readRecord(unit string) (r unitRecord, err error) {
	b, err := os.ReadFile(d.recordFile(unit))
	if err != nil {
		return r, err
	}
	return r, durable.Unmarshal(b, recordFormat, &r)
}

// writeEnv replaces a unit's environment atomically.
func (d dirs) writeEnv(unit string, env []string) error {
	b, err := encodeEnv(env)
	if err != nil {
		return err
	}
	return durable.ReplaceNoSync(d.envFile(unit), b, 0o600)
}

// removeUnitFiles removes the files of a unit that has ended.
func (d dirs) removeUnitFiles(unit string) {
	unstageBindSources(unit)
	for _, path := range []string{d.recordFile(unit), d.envFile(unit)} {
		_ = durable.RemoveAndReserveSpace(path)
	}
	for _, path := range []string{
		d.recordFile(unit) + ".new", d.envFile(unit) + ".new", d.leaseKeeperSocketPath(unit),
		secretEnvFile(unit), launcherTaskFilePath(unit), launcherTaskFilePath(unit) + container.FaultSuffix,
	} {
		_ = os.Remove(path)
	}
	_ = os.RemoveAll(filepath.Join(transientUnits, unit+".d")) // drop-ins of a throttle or a sandbox
	_ = os.RemoveAll(filepath.Join(runtimeUnits, unit+".d"))   // drop-ins that suspend restarts, change the stop signal or keep the CPU limit
}

// removeUnitFilesExcept deletes the saved files of all units except those in the given set.
func (d dirs) removeUnitFilesExcept(unitsToKeep map[string]bool) error {
	entries, err := os.ReadDir(d.units)
	if err != nil {
		return fmt.Errorf("clean up records: %w", err)
	}
	for _, e := range entries {
		if unit := unitOfFile(e.Name()); !unitsToKeep[unit] {
			d.removeUnitFiles(unit)
		}
	}
	return nil
}

// AppsDir returns the directory with the data of copies, as <app>/<n>.
func (d *Driver) AppsDir() string { return filepath.Join(varLib, d.dirs.apps) }

// Removed returns the store that receives the data of purged copies.
func (d *Driver) Removed() *removed.Store { return d.dirs.removed }
