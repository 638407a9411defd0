//go:build linux

package systemd

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/program"
)

// BindStagingDir is the staging directory for bind mounts. The agent mounts a source here first, and systemd mounts it from here
// into the unit. Each non-container unit that needs this has a subdirectory. The directory is outside /run/ganglion, so that
// deleting that recursively cannot delete the mounted files.
//
// Staging is needed because systemd resolves the source path again at each restart, and follows symlinks. A copy could plant
// one to reach other files. The agent resolves the path once, without following such symlinks, and the staged mount cannot
// be redirected later.
const BindStagingDir = "/run/ganglion-binds"

// stagedBindMount is a bind mount with optional substitutes for its source and target paths. PID 1 gets a substitute if the real
// path could be redirected by a symlink, or cannot be written in a unit file.
type stagedBindMount struct {
	workload.Bind
	stagedSource string // path in BindStagingDir at which the source is mounted; empty if Source is safe to use
	link         string // a symlink to Path; empty if a unit file can hold Path as it is
}

func planBindMounts(unit string, spec workload.Spec) (binds []stagedBindMount) {
	if spec.Container != nil { // the container launcher mounts the binds itself
		return nil
	}
	for i, b := range spec.Binds {
		key := sha256.Sum256(fmt.Appendf(nil, "%#v", b))
		p, name := stagedBindMount{Bind: b}, fmt.Sprintf("%s/%s/%03d-%x", BindStagingDir, unit, i, key[:6]) // PID 1 mounts in the order of the names
		if b.Below != "" || b.Host || strings.ContainsAny(b.Source, program.UnitSyntax) {
			p.stagedSource = name
		}
		if strings.ContainsAny(b.Path, program.UnitSyntax) {
			p.link = name + ".path"
		}
		binds = append(binds, p)
	}
	return binds
}

func (m stagedBindMount) isMissing() bool {
	return slices.ContainsFunc([]string{m.stagedSource, m.link}, func(path string) bool {
		_, err := os.Lstat(path)
		return path != "" && err != nil
	})
}

// bindProps returns the systemd properties for the bind mounts of a new unit. Some sources must first be mounted in the
// staging directory, BindStagingDir. If runningUnit already has all of them staged, they are reused. Otherwise they are staged for
// the new unit, and must later be released with unstageBindSources.
func bindProps(unit, runningUnit string, spec workload.Spec) (props []property, err error) {
	binds := planBindMounts(runningUnit, spec)
	if slices.ContainsFunc(binds, stagedBindMount.isMissing) {
		binds = planBindMounts(unit, spec)
		if err := stageBindSources(filepath.Join(BindStagingDir, unit), binds); err != nil {
			return nil, &workload.StartError{ID: spec.ID, Err: err}
		}
	}

	for _, p := range binds {
		b, name := bindPath{Source: p.Source, Path: p.Path, Flags: unix.MS_REC}, "BindPaths"
		if p.stagedSource != "" {
			b.Source = p.stagedSource
		}
		if p.link != "" {
			b.Path = p.link
		}
		if p.ReadOnly {
			name = "BindReadOnlyPaths"
		}
		props = append(props, prop(name, []bindPath{b}))
	}
	return props, nil
}

// stageBindSources mounts the sources of a unit's bind mounts in its staging directory (see BindStagingDir). It also creates symlinks
// for target paths that a unit file cannot express. The mounts are cloned in a separate mount namespace, so that changes to
// them do not propagate to their sources.
func stageBindSources(dir string, binds []stagedBindMount) error {
	return inPID1MountNamespace(func(host int) error {
		unix.Umask(0)
		if err := errors.Join(os.MkdirAll(dir, 0o700), unix.Unshare(unix.CLONE_NEWNS)); err != nil {
			return fmt.Errorf("make %s: %w", dir, err)
		}
		if err := unix.Mount("", "/", "", unix.MS_SLAVE|unix.MS_REC, ""); err != nil {
			return os.NewSyscallError("mount", err)
		}

		var mounts []*program.Mount
		for _, p := range binds {
			if p.link != "" {
				if err := os.Symlink(p.Path, p.link); err != nil {
					return err
				}
			}
			if p.stagedSource == "" {
				continue
			}
			m, err := program.CloneBindSource(p.Bind, false)
			if err != nil {
				return err
			}
			defer m.Close()
			m.Path, mounts = p.stagedSource, append(mounts, m)
		}

		// Attach the clones in PID 1's namespace.
		err := os.NewSyscallError("setns", unix.Setns(host, unix.CLONE_NEWNS))
		for i := 0; i < len(mounts) && err == nil; i++ {
			err = mounts[i].Attach()
		}
		return err
	})
}

// unstageBindSources unmounts and removes the staged bind sources of a unit. It never descends into their files.
func unstageBindSources(unit string) {
	dir := filepath.Join(BindStagingDir, unit)
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return
	}
	_ = inPID1MountNamespace(func(int) error { // errors are ignored: leftover mounts of an ended unit do no harm
		for _, e := range entries {
			path := filepath.Join(dir, e.Name())
			_ = unix.Unmount(path, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW)
			_ = os.Remove(path)
		}
		return os.Remove(dir)
	})
}

// inPID1MountNamespace runs f on a dedicated thread in the mount namespace of PID 1. f gets that namespace's descriptor.
func inPID1MountNamespace(f func(ns int) error) error {
	ns, err := os.Open("/proc/1/ns/mnt")
	if err != nil {
		return err
	}
	defer ns.Close()
	done := make(chan error)
	go program.RunOnDedicatedThread(func() {
		if err := errors.Join(unix.Unshare(unix.CLONE_FS), unix.Setns(int(ns.Fd()), unix.CLONE_NEWNS)); err != nil {
			done <- fmt.Errorf("enter the mount namespace of PID 1: %w", err)
			return
		}
		done <- f(int(ns.Fd()))
	})
	return <-done
}
