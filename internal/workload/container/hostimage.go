//go:build linux

package container

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/lib/accounts"
	"github.com/ganglion-mesh/ganglion/internal/packages/image"
	"github.com/ganglion-mesh/ganglion/internal/spec/scratchcopy"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// IsInSystemDirs reports whether an absolute path of the host is visible in a container that runs the image made by
// WriteHostImage.
func IsInSystemDirs(path string) bool {
	return scratchcopy.InHostDirs(path)
}

// FindSocketInSystemDirs returns the path of a running program's Unix socket that would be visible in the image made by
// WriteHostImage, or "". This matters because a read-only mount does not prevent connections to a socket.
func FindSocketInSystemDirs() string {
	table, _ := os.ReadFile("/proc/net/unix") // the error does not matter: without /proc no container can start
	for line := range strings.Lines(string(table)) {
		if _, path, ok := strings.Cut(strings.TrimSpace(line), " /"); ok && IsInSystemDirs("/"+path) {
			return "/" + path
		}
	}
	return ""
}

// WriteHostImage prepares a container sandbox for a program that is installed on the host. It writes an almost empty image
// to dir. It returns read-only bind mounts of the host's system directories, such as /usr and /etc. The callback gets each
// system directory, and returns the subdirectories to hide. The image has the host's accounts, and user if only a directory has it.
func WriteHostImage(ctx context.Context, dir, user string, hidden func(path string) ([]string, error)) (binds []workload.Bind, err error) {
	root := filepath.Join(dir, image.RootDir)
	err = errors.Join(os.MkdirAll(root, 0o755), os.Chmod(root, 0o755))
	const open = fs.ModeSticky | 0o777
	for _, name := range []string{"tmp", "var", "var/tmp", "var/log", "var/lib", "var/cache"} {
		err = errors.Join(err, os.Mkdir(filepath.Join(root, name), 0o700), os.Chmod(filepath.Join(root, name), open))
	}
	err = errors.Join(err, os.Symlink("../run", filepath.Join(root, "var/run")))

	for _, path := range scratchcopy.HostDirs() {
		if target, notLink := os.Readlink(path); notLink == nil {
			err = errors.Join(err, os.Symlink(target, filepath.Join(root, path)))
		} else if _, missing := os.Stat(path); missing == nil {
			hide, hideErr := hidden(path)
			err = errors.Join(err, hideErr)
			binds = append(binds, workload.Bind{Source: path, Path: path, ReadOnly: true, Host: true, Hide: hide})
		}
	}

	about, _ := json.Marshal(image.Unpacked{Accounts: hostAccounts(ctx, user)}) // cannot fail: the value holds only strings
	if err = errors.Join(err, os.WriteFile(filepath.Join(dir, image.AboutFile), about, 0o644)); err != nil {
		return nil, fmt.Errorf("make an image of the host: %w", err)
	}
	return binds, nil
}

// hostAccounts returns the host's /etc/passwd and /etc/group, with entries for a user that only a directory has. If a lookup
// fails, the start later reports that the user is not found.
func hostAccounts(ctx context.Context, user string) image.Accounts {
	passwd, _ := os.ReadFile("/etc/passwd")
	group, _ := os.ReadFile("/etc/group")
	if _, err := accounts.LookupLocal(user); err != nil && user != "" {
		if u, err := accounts.Lookup(ctx, user); err == nil {
			passwd = fmt.Appendf(passwd, "\n%s:x:%d:%d::%s:\n", u.Name, u.UID, u.GID, u.Home)
			for _, gid := range u.Groups {
				group = fmt.Appendf(group, "\n%d:x:%[1]d:%s\n", gid, u.Name)
			}
		}
	}
	return image.Accounts{Passwd: string(passwd), Group: string(group)}
}
