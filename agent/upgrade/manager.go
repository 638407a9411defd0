package upgrade

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/pause"
	"github.com/ganglion-mesh/ganglion/workload/syspackage"
)

// lockTime is how long the guard waits for another user of the package manager.
const lockTime = 5 * time.Minute

var (
	errLocked = fmt.Errorf("another program has held the lock of the package manager for %s", lockTime)
	// locked matches what dpkg and rpm print instead of waiting.
	locked = regexp.MustCompile(`(?m)^(dpkg: error: .*locked by another process|error: can't create transaction lock)`)
	// stateFields are the lines of dpkg --status that no package has.
	stateFields = regexp.MustCompile(`(?m)^(Status|Config-Version):.*\n`)
)

// install installs a package file, also an older one or the same again. It keeps changed
// configuration files, and uses no network.
func (h Host) install(ctx context.Context, format, file string) error {
	argv := []string{"dpkg", "--force-confold", "--install", file}
	if format == syspackage.RPM {
		argv = []string{"rpm", "--upgrade", "--oldpackage", "--replacepkgs", file}
	}
	for deadline := time.Now().Add(lockTime); ; {
		out, err := h.run(ctx, argv...)
		if err == nil {
			// A package manager may leave its files unflushed.
			_, err = h.run(ctx, "sync", "--file-system", h.path(program), h.path("/var/lib"))
			return err
		}
		if !locked.MatchString(out) {
			return err
		}
		if time.Now().After(deadline) || !pause.For(ctx, time.Second) {
			return errLocked
		}
	}
}

// keepEarlier copies the installed package, whose file the host may not have: its files, and for a
// deb its description and scripts. Configuration is left out, since no step changes it.
func (h Host) keepEarlier(ctx context.Context, format string) error {
	list := []string{"dpkg-query", "--listfiles", syspackage.Name}
	if format == syspackage.RPM {
		list = []string{"rpm", "--query", "--list", syspackage.Name}
	}
	out, err := h.run(ctx, list...)
	if err != nil {
		return err
	}
	for name := range strings.SplitSeq(out, "\n") {
		if err := h.keepFile(name); err != nil {
			return err
		}
	}
	if _, err := os.Stat(h.own(earlierDir + program)); err != nil {
		return fmt.Errorf("the installed package has no %s", program)
	}
	if format == syspackage.Deb {
		if err := h.keepControl(ctx); err != nil {
			return err
		}
	}
	_, err = h.run(ctx, "sync", "--file-system", h.Dir)
	return err
}

func (h Host) keepFile(name string) error {
	stat, err := os.Stat(h.path(name))
	to := h.own(earlierDir + name)
	switch {
	case !filepath.IsAbs(name) || errors.Is(err, fs.ErrNotExist): // a remark, or a file that the host excludes
		return nil
	case err != nil:
		return err
	case stat.IsDir():
		return os.MkdirAll(to, 0o755)
	case strings.HasPrefix(name, "/etc/"):
		return nil
	}
	data, err := os.ReadFile(h.path(name))
	if err != nil {
		return err
	}
	return errors.Join(os.MkdirAll(filepath.Dir(to), 0o755), os.WriteFile(to, data, stat.Mode().Perm()))
}

// controlDir is where dpkg-deb expects the description and the scripts.
const controlDir = "/DEBIAN"

func (h Host) keepControl(ctx context.Context) error {
	dir := h.own(earlierDir + controlDir)
	status, err := h.run(ctx, "dpkg-query", "--status", syspackage.Name)
	if err != nil {
		return err
	}
	if err := errors.Join(os.MkdirAll(dir, 0o755), os.WriteFile(dir+"/control", []byte(stateFields.ReplaceAllString(status+"\n", "")), 0o644)); err != nil {
		return err
	}
	files, err := h.run(ctx, "dpkg-query", "--control-path", syspackage.Name)
	for file := range strings.FieldsSeq(files) {
		if err == nil {
			err = copyFile(h.path(file), dir+"/"+strings.TrimPrefix(filepath.Ext(file), "."))
		}
	}
	return err
}

// restoreEarlier puts the earlier release back. A deb is built anew and installed. Otherwise, or
// if that fails, the files are copied, and recorded is false: the package manager does not know.
func (h Host) restoreEarlier(ctx context.Context, format string) (recorded bool, err error) {
	from := h.own(earlierDir)
	if format == syspackage.Deb {
		deb := from + ".deb"
		if _, err := h.run(ctx, "dpkg-deb", "--root-owner-group", "-Znone", "--build", from, deb); err == nil && h.install(ctx, format, deb) == nil {
			return true, nil
		}
		_ = os.Remove(deb) // it takes room
	}
	return false, filepath.WalkDir(from, func(path string, d fs.DirEntry, err error) error {
		switch name := strings.TrimPrefix(path, from); {
		case err != nil:
			return err
		case name == controlDir:
			return filepath.SkipDir
		case d.IsDir():
			return os.MkdirAll(h.path(name), 0o755)
		default:
			return copyFile(path, h.path(name))
		}
	})
}
