//go:build linux

package netns

import (
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/workload"
	"github.com/ganglion-mesh/ganglion/workload/program"
)

// mainDir holds the pins of a host's main agent.
const mainDir = "/run/ganglion/netns"

// Dir returns the directory for the pins of the agent of a data directory. Agents other than the
// host's main one get a directory of their own, because they can have copies of the same names.
func Dir(dataDir string, main bool) string {
	if main {
		return mainDir
	}
	sum := sha256.Sum256([]byte(filepath.Clean(dataDir)))
	return fmt.Sprintf("%s-%x", mainDir, sum[:6])
}

// pinName returns a name that no earlier namespace had, so that a driver never takes a new
// namespace for one that it has prepared: APP.N@ADDRESS@RANDOM.
func pinName(id workload.CopyID, addr netip.Addr) string {
	text, _ := addr.MarshalText() // empty without an address
	return fmt.Sprintf("%s.%d@%s@%s", id.App, id.N, text, strings.ToLower(rand.Text()[:8]))
}

// listPins returns the networks that have a pin in dir.
func listPins(dir string) (list []workload.Net, err error) {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrPermission) { // only root has pins
		return nil, nil
	}
	for _, e := range entries {
		if parts := strings.Split(e.Name(), "@"); len(parts) == 3 {
			addr, _ := netip.ParseAddr(parts[1])
			list = append(list, workload.Net{Namespace: filepath.Join(dir, e.Name()), Addr: addr})
		}
	}
	return list, err
}

// Pinned reports whether the pin of n leads to a namespace.
func Pinned(n workload.Net) bool {
	var st unix.Statfs_t
	return unix.Statfs(n.Namespace, &st) == nil && st.Type == unix.NSFS_MAGIC
}

// pin mounts the namespace ns at the path of n. With forPID1 the mount is made in the mount
// namespace of PID 1, from where it normally spreads to the caller's.
func pin(ns *os.File, n workload.Net, forPID1 bool) error {
	dir := filepath.Dir(n.Namespace)
	if err := errors.Join(program.MountPoint(filepath.Dir(dir)), os.MkdirAll(dir, 0o700)); err != nil {
		return err
	}
	if err := unix.Mknod(n.Namespace, unix.S_IFREG|0o400, 0); err != nil && !errors.Is(err, fs.ErrExist) {
		return &fs.PathError{Op: "create", Path: n.Namespace, Err: err}
	}
	bind := func() error {
		if Pinned(n) {
			return nil
		}
		if err := unix.Mount("/proc/self/fd/"+strconv.Itoa(int(ns.Fd())), n.Namespace, "", unix.MS_BIND, ""); err != nil {
			return &fs.PathError{Op: "mount the namespace at", Path: n.Namespace, Err: err}
		}
		return nil
	}
	if forPID1 {
		if err := asPID1(bind); err != nil && !errors.Is(err, fs.ErrNotExist) { // the caller may have a /run of its own
			return err
		}
	}
	return bind()
}

// unpin removes a pin. Removing its file unmounts it in all other mount namespaces. The agent's unit
// has the mount twice, once hidden, and only an unmount at PID 1 reaches the hidden one.
func unpin(n workload.Net, forPID1 bool) error {
	unmount := func() error { return unix.Unmount(n.Namespace, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW) }
	if forPID1 {
		_ = asPID1(unmount) // the removal reports a mount that is left
	}
	_ = unmount()
	if err := os.Remove(n.Namespace); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// onThread runs f on a thread that ends with it.
func onThread(f func() error) error {
	done := make(chan error)
	go program.OwnThread(func() { done <- f() })
	return <-done
}

// asPID1 runs f in the mount namespace of PID 1.
func asPID1(f func() error) error {
	return onThread(func() error {
		if err := unix.Unshare(unix.CLONE_FS); err != nil {
			return os.NewSyscallError("unshare", err)
		}
		if err := enter("/proc/1/ns/mnt", unix.CLONE_NEWNS); err != nil {
			return err
		}
		return f()
	})
}

// enter moves the calling thread into the namespace at path.
func enter(path string, kind int) error {
	fd, err := unix.Open(path, unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err == nil {
		err = unix.Setns(fd, kind)
		unix.Close(fd)
	}
	if err != nil {
		return &fs.PathError{Op: "enter the namespace", Path: path, Err: err}
	}
	return nil
}

// Inside runs f in the network of a copy. The sockets that f opens stay in that network.
// Goroutines that f starts do not run in it.
func Inside(n workload.Net, f func() error) error {
	return onThread(func() error {
		if err := enter(n.Namespace, unix.CLONE_NEWNET); err != nil {
			return err
		}
		return f()
	})
}
