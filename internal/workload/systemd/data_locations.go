//go:build linux

package systemd

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// placesFormat is the format of places.json.
const placesFormat = 1

// dataLocationHistory lists where the copies' directories have been, oldest first; the last entry is the current place. PID 1 makes
// those directories below /var/lib, so they do not move with data_dir.
type dataLocationHistory struct {
	Places []dataLocation `json:"places"`
}

type dataLocation struct {
	DataDir string `json:"data_dir"`
	Apps    string `json:"apps"` // parent of the copies' directories, relative to /var/lib
}

// trackDataLocations records the current location of the copies' directories, and finds their locations from before data_dir was
// moved.
func (d *Driver) trackDataLocations() {
	path := filepath.Join(filepath.Dir(d.dirs.units), "places.json")
	current, history := dataLocation{d.cfg.Dir, d.dirs.apps}, dataLocationHistory{}
	err := durable.ReadOrQuarantine(path, placesFormat, &history, d.log, "data of copies from before the last move of data_dir is not looked for")
	if err == nil && (len(history.Places) == 0 || history.Places[len(history.Places)-1] != current) {
		history.Places = append(slices.DeleteFunc(history.Places, func(p dataLocation) bool { return p == current }), current)
		var b []byte
		if b, err = durable.Marshal(placesFormat, history); err == nil {
			err = durable.Replace(path, b, 0o600)
		}
	}
	if err != nil {
		d.log.Warn("the place of copies' directories is not recorded", "error", err)
	}

	for _, p := range slices.Backward(history.Places) {
		if p.DataDir == d.cfg.Dir || !d.cfg.InUse(p.DataDir) {
			d.dirs.addOldDataLocation(p.Apps)
		}
	}
	// Some units were started under a different data_dir path. Older releases kept no history of paths, so also look for the
	// old location in the units' environment files.
	if len(d.dirs.oldDataDirHashes) > 0 {
		envs, _ := filepath.Glob(filepath.Join(d.dirs.units, unitPrefix+"*.env"))
		for _, env := range envs {
			d.dirs.addOldDataLocation(appsDirInEnvFile(env))
		}
	}

	if copied := filepath.Join(d.cfg.Dir, appsDir); copied != filepath.Join(varLib, d.dirs.apps) {
		d.dirs.movedApps = copied
	}
}

func (d *dirs) addOldDataLocation(oldAppsDir string) {
	if oldAppsDir != "" && oldAppsDir != d.apps && !slices.Contains(d.oldAppsDirs, oldAppsDir) {
		d.oldAppsDirs = append(d.oldAppsDirs, oldAppsDir)
	}
}

// appsDirInEnvFile returns the parent of the copies' directories, relative to /var/lib, from STATE_DIR in a unit's
// environment file.
func appsDirInEnvFile(envFile string) string {
	b, _ := os.ReadFile(envFile)
	for line := range bytes.Lines(b) {
		dir, ok := strings.CutPrefix(strings.TrimSpace(string(line)), `STATE_DIR="`+varLib+"/")
		if parts := strings.Split(dir, "/"); ok && len(parts) > 3 { // the path ends in <app>/<n>/state
			return strings.Join(parts[:len(parts)-3], "/")
		}
	}
	return ""
}

// relocateCopyDir moves a stopped copy's directory to where PID 1 looks for it, if data_dir was moved since the copy's
// last start.
func (d dirs) relocateCopyDir(id workload.CopyID) error {
	if at, to := d.findCopyDir(id); at != to {
		return moveDir(at, to)
	}
	return nil
}

// findCopyDir returns where the directory of a copy is, and where it belongs. They differ
// between a move of data_dir and the copy's next start.
func (d dirs) findCopyDir(id workload.CopyID) (actualPath, expectedPath string) {
	relPath, name := d.stateDirectoryName(id), filepath.Join(id.App, strconv.Itoa(id.ParentCopy().N))
	for _, apps := range append([]string{d.apps}, d.oldAppsDirs...) {
		for _, area := range []string{"private", ""} {
			if at := filepath.Join(varLib, area, apps, name); isDir(at) {
				return at, filepath.Join(varLib, area, relPath)
			}
		}
	}
	if at := filepath.Join(d.movedApps, name); d.movedApps != "" && isDir(at) {
		return at, d.copyDir(id)
	}
	return d.copyDir(id), d.copyDir(id)
}

// isDir reports whether path is a directory, and not a link to one.
func isDir(path string) bool {
	info, err := os.Lstat(path)
	return err == nil && info.IsDir()
}

func moveDir(from, to string) error {
	if err := os.MkdirAll(filepath.Dir(to), 0o711); err != nil {
		return err
	}
	err := os.Rename(from, to)
	if errors.Is(err, syscall.EXDEV) {
		return fmt.Errorf("move the state of a copy: systemd keeps it on the file system of %s alone; move it yourself: mv %s %s", varLib, from, to)
	}
	return err
}
