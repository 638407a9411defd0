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

	"github.com/ganglion-mesh/ganglion/internal/durable"
	"github.com/ganglion-mesh/ganglion/workload"
	"github.com/ganglion-mesh/ganglion/workload/container"
	"github.com/ganglion-mesh/ganglion/workload/removed"
)

// varLib is the only directory below which PID 1 makes state directories.
const varLib = "/var/lib"

const (
	appsDir  = "apps"
	stateDir = "state" // STATE_DIR, in the copy's own directory
)

// dirs locates the driver's files and the directories of copies.
type dirs struct {
	units string // records and environments of units, for root alone
	apps  string // of the copies' own directories, relative to /var/lib

	removed *removed.Store
	scratch *container.Host

	// If data_dir was moved:
	earlier []string // like apps
	copied  string   // directories of copies that were moved with data_dir, absolute
	tags    []string // tags of earlier paths of data_dir that recorded units were started under
}

// makeDirs makes the directories that belong to the agent. Copies may pass
// through data_dir to their own directories and list nothing.
func makeDirs(dir string) (dirs, error) {
	d := dirs{units: filepath.Join(dir, "systemd", "units"), scratch: container.NewHost(dir)}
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
	if err := d.findTags(tagOf(dir)); err != nil {
		return d, err
	}
	d.apps = appsBelowVarLib(dir)
	apps := filepath.Join(varLib, d.apps)
	d.removed = removed.Open(apps, filepath.Join(dir, appsDir))
	if err := os.MkdirAll(filepath.Dir(apps), 0o711); err != nil {
		return d, err
	}
	shareLabel(dir, filepath.Dir(apps))
	if err := os.MkdirAll(apps, 0o711); err != nil {
		return d, err
	}
	return d, errors.Join(os.Chmod(filepath.Dir(apps), 0o711), os.Chmod(apps, 0o711)) // the umask may have cut both
}

// shareLabel gives a directory the SELinux label of data_dir, if that is the label of the package's
// module. A new directory inherits the label of /var/lib, under which PID 1 may not move its content.
func shareLabel(dataDir, dir string) {
	const name = "security.selinux"
	label := make([]byte, 256)
	if n, err := syscall.Getxattr(dataDir, name, label); err == nil && strings.Contains(string(label[:n]), ":ganglion_var_lib_t:") {
		_ = syscall.Setxattr(dir, name, label[:n], 0) // a start that PID 1 refuses reports the rest
	}
}

// findTags collects the tags of earlier paths of data_dir from the recorded units.
func (d *dirs) findTags(own string) error {
	entries, err := os.ReadDir(d.units)
	for _, e := range entries {
		if tag := tagIn(unitOf(e.Name())); tag != "" && tag != own && !slices.Contains(d.tags, tag) {
			d.tags = append(d.tags, tag)
		}
	}
	return err
}

// unitOf returns the unit that a file among the records is about.
func unitOf(file string) string {
	for _, suffix := range []string{".new", ".json", ".env", ".orders"} {
		file = strings.TrimSuffix(file, suffix)
	}
	return file
}

// appsBelowVarLib returns data_dir/apps, relative to /var/lib, if data_dir is
// below /var/lib and on its file system (PID 1 moves directories by rename).
// Otherwise it returns a separate directory named after data_dir.
func appsBelowVarLib(dir string) string {
	rel, err := filepath.Rel(varLib, dir)
	if err == nil && rel != "." && filepath.IsLocal(rel) && !strings.HasPrefix(rel, "private/") && sameFileSystem(varLib, dir) {
		return filepath.Join(rel, appsDir)
	}
	return filepath.Join("ganglion-"+tagOf(dir), appsDir)
}

func sameFileSystem(a, b string) bool {
	var sa, sb syscall.Stat_t
	return syscall.Stat(a, &sa) == nil && syscall.Stat(b, &sb) == nil && sa.Dev == sb.Dev
}

// stateName is a copy's directory as PID 1 calls it (StateDirectory=).
func (d dirs) stateName(id workload.CopyID) string {
	return filepath.Join(d.apps, id.App, strconv.Itoa(id.Owner().N))
}

// copyDir is a copy's own directory. For private users it is a link to a directory
// that only the copy and root can reach.
func (d dirs) copyDir(id workload.CopyID) string { return filepath.Join(varLib, d.stateName(id)) }

// prepareState makes a copy's directory, and STATE_DIR and its volumes in it, if
// there are none. Only PID 1 knows the copy's user, and gives them to that user:
// it changes the owner of everything in a state directory that has another owner.
func (d dirs) prepareState(spec workload.Spec) error {
	id := spec.ID
	if err := d.fetchState(id); err != nil {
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
	if err := root.Chmod(app, 0o711); err != nil { // the umask may have cut it
		return err
	}
	// This path is either the copy's own directory or PID 1's link to it. The link's
	// target is below /var/lib/private.
	own := d.stateName(id)
	private := filepath.Join("private", own)
	if _, err := root.Lstat(private); err == nil {
		own = private
	} else if info, err := root.Lstat(own); err == nil && info.Mode().Type() == fs.ModeSymlink {
		if err := errors.Join(root.Remove(own), root.Mkdir(own, 0o700)); err != nil { // a dangling link
			return err
		}
	} else if err := root.Mkdir(own, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	dir, err := root.OpenRoot(own)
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
		if err := ownDir(dir, name); err != nil {
			return err
		}
	}
	return nil
}

const (
	nobody = 65534
	// unusedID is no user's. It must lie outside the range of private users: PID 1 would give the
	// copy that id, and then leave the owners of the files in the directory as they are.
	unusedID = 65533
)

// preventIDMapping makes PID 1 give the directory of a copy that does not run to its private user.
// From systemd 257 on, a directory of root or nobody gets an id-mapped mount instead. That mount
// is noexec, and the bind mounts of volumes lack the mapping, so the copy could not enter them.
func (d dirs) preventIDMapping(spec workload.Spec) error {
	if spec.User != "" || spec.Container != nil {
		return nil
	}
	dir, _ := d.findState(spec.ID)
	var st syscall.Stat_t
	if syscall.Lstat(dir, &st) != nil || st.Uid != 0 && st.Uid != nobody {
		return nil
	}
	return os.Lchown(dir, unusedID, unusedID)
}

// ownDir makes a directory in a copy's own, if there is none, and gives it the same
// owner. A link in its place, which a copy may have made, is refused: PID 1 would follow
// it as root.
func ownDir(dir *os.Root, name string) error {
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

// removeState removes a copy's directory, following no link.
func (d dirs) removeState(id workload.CopyID) error {
	root, err := os.OpenRoot(varLib)
	if err != nil {
		return err
	}
	defer root.Close()
	n := strconv.Itoa(id.N)
	remove := func(root *os.Root, apps string) error {
		if err := d.removed.Remove(root, filepath.Join(apps, id.App, n), id.App, n); err != nil {
			return err
		}
		_ = root.Remove(filepath.Join(apps, id.App)) // fails, as it should, while other copies have theirs
		return nil
	}
	var errs []error
	for _, apps := range append([]string{d.apps}, d.earlier...) {
		errs = append(errs, remove(root, apps), remove(root, filepath.Join("private", apps)))
	}
	if d.copied != "" && isDir(filepath.Join(d.copied, id.App, n)) {
		copied, err := os.OpenRoot(d.copied)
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

// record describes a unit for the next agent process. It need not survive a
// reboot, because units do not.
type record struct {
	Spec  workload.Spec `json:"spec"`
	Start int           `json:"start"`
}

func (d dirs) recordFile(unit string) string { return filepath.Join(d.units, unit+".json") }

// envFile is read by PID 1 at each start of the unit, also when no agent runs.
func (d dirs) envFile(unit string) string { return filepath.Join(d.units, unit+".env") }

// ordersFile is the socket of the keeper that is the unit's process.
func (d dirs) ordersFile(unit string) string { return filepath.Join(d.units, unit+".orders") }

func (d dirs) writeRecord(unit string, r record) error {
	b, err := durable.Marshal(recordFormat, r)
	if err != nil {
		return err
	}
	return durable.Swap(d.recordFile(unit), b, 0o600)
}

func (d dirs) readRecord(unit string) (r record, err error) {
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
	return durable.Swap(d.envFile(unit), b, 0o600)
}

// forget removes the files of a unit that has ended.
func (d dirs) forget(unit string) {
	unpin(unit)
	for _, path := range []string{d.recordFile(unit), d.envFile(unit)} {
		_ = durable.Recycle(path)
	}
	for _, path := range []string{d.recordFile(unit) + ".new", d.envFile(unit) + ".new", d.ordersFile(unit), secretEnvFile(unit), launchFile(unit), launchFile(unit) + container.FaultSuffix} {
		_ = os.Remove(path)
	}
	_ = os.RemoveAll(filepath.Join(transientUnits, unit+".d")) // of a throttle
	_ = os.RemoveAll(filepath.Join(runtimeUnits, unit+".d"))   // of a freeze or a stop
}

// forgetAllBut removes the files of units that are gone.
func (d dirs) forgetAllBut(running map[string]bool) error {
	entries, err := os.ReadDir(d.units)
	if err != nil {
		return fmt.Errorf("clean up records: %w", err)
	}
	for _, e := range entries {
		if unit := unitOf(e.Name()); !running[unit] {
			d.forget(unit)
		}
	}
	return nil
}

// AppsDir returns the directory with the data of copies, as <app>/<n>.
func (d *Driver) AppsDir() string { return filepath.Join(varLib, d.dirs.apps) }

// Removed is where the data of purged copies goes.
func (d *Driver) Removed() *removed.Store { return d.dirs.removed }
