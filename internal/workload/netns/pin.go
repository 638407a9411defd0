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

	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/program"
)

// defaultMountDir is the default directory for the bind mounts that keep the network namespaces of copies alive. Any additional
// agent on the same host uses a directory of its own.
const defaultMountDir = "/run/ganglion/netns"

// NamespaceMountDir returns the directory in which an agent bind-mounts the network namespaces of its copies. A host's primary agent uses
// a fixed path. Each additional agent gets a path derived from its data directory, so that copy names cannot collide between
// agents.
func NamespaceMountDir(dataDir string, isPrimaryAgent bool) string {
	if isPrimaryAgent {
		return defaultMountDir
	}
	sum := sha256.Sum256([]byte(filepath.Clean(dataDir)))
	return fmt.Sprintf("%s-%x", defaultMountDir, sum[:6])
}

// namespaceFileName returns the file name at which a new namespace is mounted: APP.N@ADDRESS@RANDOM. The random part makes
// each name unique, so that a driver cannot confuse a new namespace with an earlier one of the same copy.
func namespaceFileName(id workload.CopyID, addr netip.Addr) string {
	text, _ := addr.MarshalText() // empty without an address
	return fmt.Sprintf("%s.%d@%s@%s", id.App, id.N, text, strings.ToLower(rand.Text()[:8]))
}

// listMountedNamespaces returns the networks whose namespaces have a mount point in dir.
func listMountedNamespaces(dir string) (list []workload.Net, err error) {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrPermission) { // only an agent that runs as root mounts namespaces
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

// Pinned reports whether a network namespace is mounted at the path of n.
func Pinned(n workload.Net) bool {
	var st unix.Statfs_t
	return unix.Statfs(n.Namespace, &st) == nil && st.Type == unix.NSFS_MAGIC
}

// pinNamespace keeps the namespace ns alive by bind-mounting it at the path of n. If shareWithSystemd is true, the mount is
// made in the mount namespace of PID 1, from where it normally propagates to the caller's.
func pinNamespace(ns *os.File, n workload.Net, shareWithSystemd bool) error {
	dir := filepath.Dir(n.Namespace)
	if err := errors.Join(program.CreateMountPointDir(filepath.Dir(dir)), os.MkdirAll(dir, 0o700)); err != nil {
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
	if shareWithSystemd {
		// Ignore ErrNotExist: if the caller has a private /run, PID 1 cannot see the mount point.
		if err := inPID1MountNamespace(bind); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return bind()
}

// unpinNamespace unmounts the namespace of n and removes its mount point, which also unmounts it in all other mount
// namespaces. Inside the agent's systemd unit the mount exists twice, and one of the two is hidden. Only an unmount in PID
// 1's mount namespace removes the hidden mount.
func unpinNamespace(n workload.Net, sharedWithSystemd bool) error {
	unmount := func() error { return unix.Unmount(n.Namespace, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW) }
	if sharedWithSystemd {
		_ = inPID1MountNamespace(unmount) // if a mount remains, os.Remove below reports the error
	}
	_ = unmount()
	if err := os.Remove(n.Namespace); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// runOnOwnThread runs f on a dedicated thread, which ends when f returns.
func runOnOwnThread(f func() error) error {
	done := make(chan error)
	go program.RunOnDedicatedThread(func() { done <- f() })
	return <-done
}

// inPID1MountNamespace runs f in the mount namespace of PID 1.
func inPID1MountNamespace(f func() error) error {
	return runOnOwnThread(func() error {
		if err := unix.Unshare(unix.CLONE_FS); err != nil {
			return os.NewSyscallError("unshare", err)
		}
		if err := enterNamespace("/proc/1/ns/mnt", unix.CLONE_NEWNS); err != nil {
			return err
		}
		return f()
	})
}

// enterNamespace moves the calling thread into the namespace at path.
func enterNamespace(path string, kind int) error {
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

// RunInNamespace runs f in the network of a copy. The sockets that f opens stay in that network.
// Goroutines that f starts do not run in it.
func RunInNamespace(n workload.Net, f func() error) error {
	return runOnOwnThread(func() error {
		if err := enterNamespace(n.Namespace, unix.CLONE_NEWNET); err != nil {
			return err
		}
		return f()
	})
}
