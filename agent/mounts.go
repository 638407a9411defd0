package agent

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/lib/procfs"
)

// ErrNotMounted is returned by New while the disk of DataDir is not mounted: an agent that
// started on the empty mount point would not know the running copies.
var ErrNotMounted = errors.New("the disk of data_dir is not mounted yet")

// checkMounted returns ErrNotMounted if fstab names a file system at or above dir that is not mounted.
func checkMounted(dir, fstab string) error {
	if real, err := filepath.EvalSymlinks(dir); err == nil {
		dir = real
	}

	declared, err := os.ReadFile(fstab)
	if err != nil {
		return nil // without a readable fstab, there is no mount to wait for
	}
	mounted, err := os.ReadFile("/proc/self/mountinfo")
	if err != nil {
		return nil //nolint:nilerr // a system without mountinfo does not apply its fstab
	}
	point := missingMount(dir, string(declared), string(mounted))
	if point == "" {
		return nil
	}

	remedy := "mount it, or remove the entry"
	if _, err := os.Lstat(filepath.Join(dir, lockName)); err == nil {
		remedy = "an agent has run without that disk, so mount it to use the data on the disk, or remove the entry to use the data beneath the mount point"
	}
	return fmt.Errorf("open data_dir %s: %w: %s names %s; %s", dir, ErrNotMounted, fstab, point, remedy)
}

// missingMount returns the nearest mount point at or above dir that fstab names, if it is not mounted. Otherwise it returns "".
func missingMount(dir, fstab, mountinfo string) string {
	nearest := ""
	for line := range strings.Lines(fstab) {
		fields := strings.Fields(line)
		if len(fields) < 2 || strings.HasPrefix(fields[0], "#") {
			continue
		}
		point := filepath.Clean(procfs.Unescape(fields[1]))
		if rel, err := filepath.Rel(point, dir); err == nil && filepath.IsLocal(rel) && len(point) > len(nearest) {
			nearest = point
		}
	}

	if nearest == "/" {
		return ""
	}
	for _, m := range procfs.ParseMounts(mountinfo) {
		if m.Point == nearest {
			return ""
		}
	}
	return nearest
}
