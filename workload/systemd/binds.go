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

	"github.com/ganglion-mesh/ganglion/workload"
	"github.com/ganglion-mesh/ganglion/workload/program"
)

// PinsDir has a directory of pins for each unit of a plain program with binds. It lies outside of
// /run/ganglion, so that nobody who removes that directory descends into the files of a bind.
//
// PID 1 mounts the binds at each start of a unit, and follows every link. A pin is a mount of a
// source that was opened without links, so no copy can redirect it later.
const PinsDir = "/run/ganglion-binds"

// pinned is a bind as PID 1 gets it.
type pinned struct {
	workload.Bind
	pin  string // the mount of its source; empty: Source is safe
	link string // a link to Path; empty: PID 1 can read Path from the unit's file
}

func pinsOf(unit string, spec workload.Spec) (pins []pinned) {
	if spec.Container != nil { // the launcher mounts them
		return nil
	}
	for i, b := range spec.Binds {
		key := sha256.Sum256(fmt.Appendf(nil, "%#v", b))
		p, name := pinned{Bind: b}, fmt.Sprintf("%s/%s/%03d-%x", PinsDir, unit, i, key[:6]) // PID 1 mounts in the order of the names
		if b.Below != "" || b.Host || strings.ContainsAny(b.Source, program.UnitSyntax) {
			p.pin = name
		}
		if strings.ContainsAny(b.Path, program.UnitSyntax) {
			p.link = name + ".path"
		}
		pins = append(pins, p)
	}
	return pins
}

func (p pinned) missing() bool {
	return slices.ContainsFunc([]string{p.pin, p.link}, func(path string) bool {
		_, err := os.Lstat(path)
		return path != "" && err != nil
	})
}

// bindProps returns the properties for the binds of a new unit. It uses the pins of the unit
// running, if that has them all. Otherwise it makes pins that last until unpin.
func bindProps(unit, running string, spec workload.Spec) (props []property, err error) {
	pins := pinsOf(running, spec)
	if slices.ContainsFunc(pins, pinned.missing) {
		pins = pinsOf(unit, spec)
		if err := pin(filepath.Join(PinsDir, unit), pins); err != nil {
			return nil, &workload.StartError{ID: spec.ID, Err: err}
		}
	}
	for _, p := range pins {
		b, name := bindPath{Source: p.Source, Path: p.Path, Flags: unix.MS_REC}, "BindPaths"
		if p.pin != "" {
			b.Source = p.pin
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

// pin makes the pins and links in dir. It clones the mounts in a namespace of its own, so that no
// change of a pin spreads to its source.
func pin(dir string, pins []pinned) error {
	return asPID1(func(host int) error {
		unix.Umask(0)
		if err := errors.Join(os.MkdirAll(dir, 0o700), unix.Unshare(unix.CLONE_NEWNS)); err != nil {
			return fmt.Errorf("make %s: %w", dir, err)
		}
		if err := unix.Mount("", "/", "", unix.MS_SLAVE|unix.MS_REC, ""); err != nil {
			return os.NewSyscallError("mount", err)
		}
		var mounts []*program.Mount
		for _, p := range pins {
			if p.link != "" {
				if err := os.Symlink(p.Path, p.link); err != nil {
					return err
				}
			}
			if p.pin == "" {
				continue
			}
			m, err := program.TakeBind(p.Bind, false)
			if err != nil {
				return err
			}
			defer m.Close()
			m.Path, mounts = p.pin, append(mounts, m)
		}
		err := os.NewSyscallError("setns", unix.Setns(host, unix.CLONE_NEWNS))
		for i := 0; i < len(mounts) && err == nil; i++ {
			err = mounts[i].Attach()
		}
		return err
	})
}

// unpin removes the pins of a unit. It never descends into one.
func unpin(unit string) {
	dir := filepath.Join(PinsDir, unit)
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return
	}
	_ = asPID1(func(int) error { // the pins of a unit that is gone do no harm
		for _, e := range entries {
			path := filepath.Join(dir, e.Name())
			_ = unix.Unmount(path, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW)
			_ = os.Remove(path)
		}
		return os.Remove(dir)
	})
}

// asPID1 runs f on a thread of its own, in the mount namespace of PID 1, whose descriptor f gets.
func asPID1(f func(ns int) error) error {
	ns, err := os.Open("/proc/1/ns/mnt")
	if err != nil {
		return err
	}
	defer ns.Close()
	done := make(chan error)
	go program.OwnThread(func() {
		if err := errors.Join(unix.Unshare(unix.CLONE_FS), unix.Setns(int(ns.Fd()), unix.CLONE_NEWNS)); err != nil {
			done <- fmt.Errorf("enter the mount namespace of PID 1: %w", err)
			return
		}
		done <- f(int(ns.Fd()))
	})
	return <-done
}
