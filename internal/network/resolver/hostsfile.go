package resolver

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
)

// The marker lines around the agent's block in a hosts file.
const (
	blockBegin = "# BEGIN ganglion"
	blockEnd   = "# END ganglion"
)

// HostsBlock returns the block that names the service addresses in a hosts file. It is empty
// without services.
func (z Zone) HostsBlock() []byte {
	if len(z.View.Services) == 0 {
		return nil
	}
	block := []byte(blockBegin + ": the agent rewrites these lines; dns = \"off\" in agent.hcl removes them\n")
	for _, s := range z.View.Services {
		block = fmt.Appendf(block, "%s %s\n", s.Addr, z.nameOf(s))
	}
	return append(block, blockEnd+"\n"...)
}

// replaceHostsBlock returns the hosts file with block in place of the agent's former block, or appended at the end. All other lines
// stay byte for byte, including lines that a person has put into the block, and lines after a block whose end marker was
// deleted.
func replaceHostsBlock(file, block []byte) []byte {
	out := make([]byte, 0, len(file)+len(block))
	inside := false
	for line := range bytes.Lines(file) {
		switch text := bytes.TrimSpace(line); {
		case bytes.HasPrefix(text, []byte(blockBegin+":")):
			out, block, inside = append(out, block...), nil, true
		case string(text) == blockEnd:
			inside = false
		case !inside || !isGeneratedEntry(text):
			out = append(out, line...)
		}
	}
	if len(block) > 0 && len(out) > 0 && !bytes.HasSuffix(out, []byte("\n")) {
		out = append(out, '\n')
	}
	return append(out, block...)
}

// isGeneratedEntry reports whether a hosts file line looks like one that HostsBlock writes.
func isGeneratedEntry(line []byte) bool {
	fields := bytes.Fields(line)
	if len(fields) != 2 || !bytes.HasSuffix(fields[1], []byte(".internal")) {
		return false
	}
	labels := bytes.Split(fields[1], []byte("."))
	return len(labels) == 3 || len(labels) == 5 && string(labels[1]) == labelCopies
}

// HostsFile maintains the agent's block of entries in one hosts file. It is not safe for concurrent use.
type HostsFile struct {
	Path string

	block []byte      // the agent's block of entries as last written to the file
	seen  fs.FileInfo // file metadata from when the entries were last verified; nil if unknown
}

// Set replaces the agent's section of the hosts file. An empty argument deletes the section. The file is not even read if
// neither it nor the argument has changed since the last call.
func (h *HostsFile) Set(block []byte) error {
	info, err := os.Stat(h.Path)
	if err == nil && h.seen != nil && bytes.Equal(block, h.block) &&
		os.SameFile(info, h.seen) && info.ModTime().Equal(h.seen.ModTime()) && info.Size() == h.seen.Size() {
		return nil
	}

	h.seen = nil
	old, err := os.ReadFile(h.Path)
	if errors.Is(err, fs.ErrNotExist) {
		if len(block) == 0 {
			return nil
		}
		if err = os.WriteFile(h.Path, nil, 0o644); err == nil {
			err = os.Chmod(h.Path, 0o644) // in spite of the agent's umask
		}
	}

	if next := replaceHostsBlock(old, block); err == nil && !bytes.Equal(next, old) {
		info, err = nil, rewriteFile(h.Path, old, next)
	}
	if err != nil {
		return fmt.Errorf("write names to /etc/hosts: %w", err)
	}
	h.block, h.seen = block, info
	return nil
}

// rewriteFile replaces a file's content, atomically if possible. A symlink, or a bind-mounted file as in a container, is
// changed in place.
func rewriteFile(path string, old, next []byte) error {
	info, err := os.Lstat(path)
	if err != nil {
		return err
	}
	if info.Mode().IsRegular() && replaceByRename(path, info, old, next) == nil {
		return nil
	}
	if err := checkNoOtherWriter(path, old); err != nil {
		return err
	}
	return overwriteInPlace(path, old, next)
}

var errBeingWritten = errors.New("another program is writing the file")

// checkNoOtherWriter fails if another program has changed the file or has it open for writing, as a
// shell has between emptying and filling it. A rewrite would lose that program's lines.
func checkNoOtherWriter(path string, old []byte) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	if _, err := unix.FcntlInt(f.Fd(), unix.F_SETLEASE, unix.F_RDLCK); errors.Is(err, unix.EAGAIN) && wasRecentlyWritten(f) {
		return errBeingWritten
	}
	defer unix.FcntlInt(f.Fd(), unix.F_SETLEASE, unix.F_UNLCK) //nolint:errcheck // a fork may share the descriptor, so closing is not enough
	now, err := io.ReadAll(f)
	if err == nil && !bytes.Equal(now, old) {
		return errBeingWritten
	}
	return err
}

// wasRecentlyWritten reports whether f was modified within the last 10 s. NFS refuses all file leases, so a refused lease
// indicates an active writer only if the file has also changed recently.
func wasRecentlyWritten(f *os.File) bool {
	info, err := f.Stat()
	return err == nil && time.Since(info.ModTime()).Abs() < 10*time.Second
}

// replaceByRename renames a new file over path. The new file has the owner, mode and SELinux label of
// the old one.
func replaceByRename(path string, info fs.FileInfo, old, content []byte) error {
	temp := filepath.Join(filepath.Dir(path), "."+filepath.Base(path)+".ganglion")
	_ = os.Remove(temp)
	f, err := os.OpenFile(temp, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer os.Remove(temp) //nolint:errcheck // gone after the rename

	label := make([]byte, 256)
	if n, err := unix.Getxattr(path, "security.selinux", label); err == nil {
		_ = unix.Setxattr(temp, "security.selinux", label[:n], 0)
	}
	owner := info.Sys().(*syscall.Stat_t)
	_, err = f.Write(content)
	if err := errors.Join(err, f.Chown(int(owner.Uid), int(owner.Gid)),
		f.Chmod(info.Mode().Perm()), f.Sync(), f.Close(), checkNoOtherWriter(path, old)); err != nil {
		return err
	}

	if err := os.Rename(temp, path); err != nil {
		return err
	}
	_ = durable.SyncDir(filepath.Dir(path)) // after a crash the file has the old or the new content, both complete
	return nil
}

// overwriteInPlace changes a file in place, from the first byte that differs. It first extends the file to its new size, so
// a full disk leaves the file as it was.
func overwriteInPlace(path string, old, next []byte) error {
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	if len(next) > len(old) {
		if _, err := f.WriteAt(bytes.Repeat([]byte("\n"), len(next)-len(old)), int64(len(old))); err != nil {
			return errors.Join(err, f.Truncate(int64(len(old))), f.Close())
		}
	}
	same := 0
	for same < min(len(old), len(next)) && old[same] == next[same] {
		same++
	}
	_, err = f.WriteAt(next[same:], int64(same))
	return errors.Join(err, f.Truncate(int64(len(next))), f.Sync(), f.Close())
}
