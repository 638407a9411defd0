package upgrade

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/lib/lazyregexp"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/packages/syspackage"
)

// lockTimeout is how long an upgrade waits for another program to release the package manager's lock.
const lockTimeout = 5 * time.Minute

var (
	errLocked = fmt.Errorf("another program has held the lock of the package manager for %s", lockTimeout)
	// lockedMessage matches the error that dpkg and rpm print if another program holds their lock.
	lockedMessage = lazyregexp.New(`(?m)^(dpkg: error: .*locked by another process|error: can't create transaction lock)`)
	// stateFields matches the lines of dpkg --status that do not belong in a package's control file.
	stateFields = lazyregexp.New(`(?m)^(Status|Config-Version):.*\n`)
)

// install installs a package file, also an older one or the same again. It keeps changed
// configuration files, and uses no network.
func (h Host) install(ctx context.Context, format, file string) error {
	argv := []string{"dpkg", "--force-confold", "--install", file}
	if format == syspackage.RPM {
		argv = []string{"rpm", "--upgrade", "--oldpackage", "--replacepkgs", file}
	}
	for deadline := time.Now().Add(lockTimeout); ; {
		out, err := h.run(ctx, argv...)
		if err == nil {
			// A package manager may leave its files unflushed.
			_, err = h.run(ctx, "sync", "--file-system", h.hostPath(programPath), h.hostPath("/var/lib"))
			return err
		}
		if !lockedMessage().MatchString(out) {
			return err
		}
		if time.Now().After(deadline) || !sleep.For(ctx, time.Second) {
			return errLocked
		}
	}
}

// saveEarlierRelease backs up the installed release for a rollback, because its package file may no longer be available. It
// copies the package's files, and for a deb also the control file and scripts. Files in /etc are skipped, because an upgrade
// preserves them.
func (h Host) saveEarlierRelease(ctx context.Context, format string) error {
	list := []string{"dpkg-query", "--listfiles", syspackage.Name}
	if format == syspackage.RPM {
		list = []string{"rpm", "--query", "--list", syspackage.Name}
	}
	out, err := h.run(ctx, list...)
	if err != nil {
		return err
	}

	for name := range strings.SplitSeq(out, "\n") {
		if err := h.saveInstalledFile(name); err != nil {
			return err
		}
	}
	if _, err := os.Stat(h.upgradePath(earlierDir + programPath)); err != nil {
		return fmt.Errorf("the installed package has no %s", programPath)
	}

	if format == syspackage.Deb {
		if err := h.saveDebControl(ctx); err != nil {
			return err
		}
	}
	_, err = h.run(ctx, "sync", "--file-system", h.Dir)
	return err
}

func (h Host) saveInstalledFile(name string) error {
	stat, err := os.Stat(h.hostPath(name))
	to := h.upgradePath(earlierDir + name)
	switch {
	case !filepath.IsAbs(name) || errors.Is(err, fs.ErrNotExist): // a line that is not a path, or a file that the host excludes from installation
		return nil
	case err != nil:
		return err
	case stat.IsDir():
		return os.MkdirAll(to, 0o755)
	case strings.HasPrefix(name, "/etc/"):
		return nil
	}
	data, err := os.ReadFile(h.hostPath(name))
	if err != nil {
		return err
	}
	return errors.Join(os.MkdirAll(filepath.Dir(to), 0o755), os.WriteFile(to, data, stat.Mode().Perm()))
}

// controlDir is where dpkg-deb expects the description and the scripts.
const controlDir = "/DEBIAN"

func (h Host) saveDebControl(ctx context.Context) error {
	dir := h.upgradePath(earlierDir + controlDir)
	status, err := h.run(ctx, "dpkg-query", "--status", syspackage.Name)
	if err != nil {
		return err
	}
	if err := errors.Join(os.MkdirAll(dir, 0o755), os.WriteFile(dir+"/control", []byte(stateFields().ReplaceAllString(status+"\n", "")), 0o644)); err != nil {
		return err
	}
	files, err := h.run(ctx, "dpkg-query", "--control-path", syspackage.Name)
	for file := range strings.FieldsSeq(files) {
		if err == nil {
			err = copyFile(h.hostPath(file), dir+"/"+strings.TrimPrefix(filepath.Ext(file), "."))
		}
	}
	return err
}

// restoreEarlierRelease reinstalls the earlier release. For a deb, it rebuilds the package and installs that. For an rpm, or
// if that fails, it just copies the files back. It reports whether the package manager's database was rolled back too.
func (h Host) restoreEarlierRelease(ctx context.Context, format string) (packageDBUpdated bool, err error) {
	from := h.upgradePath(earlierDir)
	if format == syspackage.Deb {
		deb := from + ".deb"
		if _, err := h.run(ctx, "dpkg-deb", "--root-owner-group", "-Znone", "--build", from, deb); err == nil && h.install(ctx, format, deb) == nil {
			return true, nil
		}
		_ = os.Remove(deb) // free the space
	}
	return false, filepath.WalkDir(from, func(path string, d fs.DirEntry, err error) error {
		switch name := strings.TrimPrefix(path, from); {
		case err != nil:
			return err
		case name == controlDir:
			return filepath.SkipDir
		case d.IsDir():
			return os.MkdirAll(h.hostPath(name), 0o755)
		default:
			return copyFile(path, h.hostPath(name))
		}
	})
}
