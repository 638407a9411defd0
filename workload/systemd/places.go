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

	"github.com/ganglion-mesh/ganglion/internal/durable"
	"github.com/ganglion-mesh/ganglion/workload"
)

// placesFormat is the format of places.json.
const placesFormat = 1

// places are where copies have had their directories: PID 1 makes them below /var/lib, so
// that they do not move with data_dir. The last place is the present one.
type places struct {
	Places []place `json:"places"`
}

type place struct {
	DataDir string `json:"data_dir"`
	Apps    string `json:"apps"` // relative to /var/lib
}

// findPlaces finds out where copies had their directories before data_dir was moved.
func (d *Driver) findPlaces() {
	path := filepath.Join(filepath.Dir(d.dirs.units), "places.json")
	now, kept := place{d.cfg.Dir, d.dirs.apps}, places{}
	err := durable.ReadOrSetAside(path, placesFormat, &kept, d.log, "data of copies from before the last move of data_dir is not looked for")
	if err == nil && (len(kept.Places) == 0 || kept.Places[len(kept.Places)-1] != now) {
		kept.Places = append(slices.DeleteFunc(kept.Places, func(p place) bool { return p == now }), now)
		var b []byte
		if b, err = durable.Marshal(placesFormat, kept); err == nil {
			err = durable.Replace(path, b, 0o600)
		}
	}
	if err != nil {
		d.log.Warn("the place of copies' directories is not recorded", "error", err)
	}
	for _, p := range slices.Backward(kept.Places) {
		if p.DataDir == d.cfg.Dir || !d.cfg.InUse(p.DataDir) {
			d.dirs.addEarlier(p.Apps)
		}
	}
	if len(d.dirs.tags) > 0 { // by an agent that recorded no places
		envs, _ := filepath.Glob(filepath.Join(d.dirs.units, unitPrefix+"*.env"))
		for _, env := range envs {
			d.dirs.addEarlier(appsIn(env))
		}
	}
	if copied := filepath.Join(d.cfg.Dir, appsDir); copied != filepath.Join(varLib, d.dirs.apps) {
		d.dirs.copied = copied
	}
}

func (d *dirs) addEarlier(apps string) {
	if apps != "" && apps != d.apps && !slices.Contains(d.earlier, apps) {
		d.earlier = append(d.earlier, apps)
	}
}

// appsIn returns the directory of copies named in a unit's environment file.
func appsIn(envFile string) string {
	b, _ := os.ReadFile(envFile)
	for line := range bytes.Lines(b) {
		dir, ok := strings.CutPrefix(strings.TrimSpace(string(line)), `STATE_DIR="`+varLib+"/")
		if parts := strings.Split(dir, "/"); ok && len(parts) > 3 { // …/<app>/<n>/state"
			return strings.Join(parts[:len(parts)-3], "/")
		}
	}
	return ""
}

// fetchState moves the directory of a copy that does not run to where PID 1 looks for it,
// if data_dir was moved since the copy was started last.
func (d dirs) fetchState(id workload.CopyID) error {
	if at, to := d.findState(id); at != to {
		return moveDir(at, to)
	}
	return nil
}

// findState returns where the directory of a copy is, and where it belongs. They differ
// between a move of data_dir and the copy's next start.
func (d dirs) findState(id workload.CopyID) (at, to string) {
	own, name := d.stateName(id), filepath.Join(id.App, strconv.Itoa(id.Owner().N))
	for _, apps := range append([]string{d.apps}, d.earlier...) {
		for _, area := range []string{"private", ""} {
			if at := filepath.Join(varLib, area, apps, name); isDir(at) {
				return at, filepath.Join(varLib, area, own)
			}
		}
	}
	if at := filepath.Join(d.copied, name); d.copied != "" && isDir(at) {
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
