//go:build linux

package transfer

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"path"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// Source serves one directory tree to the Receiver of another host. It reads
// nothing outside of Dir, changes nothing, and keeps no state between requests.
// The caller must authorize requests.
type Source struct {
	Dir string

	granularity time.Duration // resolution of file timestamps; 0 means stampGranularity
}

// The two endpoints of a Source, named by the last element of the URL path.
const (
	listEndpoint = "list"
	readEndpoint = "read"
)

// ServeHTTP implements http.Handler.
func (s Source) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if s.granularity == 0 {
		s.granularity = stampGranularity
	}
	answer := map[string]func(*sourceTree, *decoder, encoder) error{
		listEndpoint: (*sourceTree).serveList, readEndpoint: (*sourceTree).serveRead,
	}[path.Base(r.URL.Path)]
	if answer == nil || r.Method != http.MethodPost {
		http.NotFound(w, r)
		return
	}

	t, err := openTree(s.Dir)
	if err != nil {
		status := http.StatusInternalServerError
		if errors.Is(err, fs.ErrNotExist) {
			status = http.StatusGone
		}
		http.Error(w, err.Error(), status)
		return
	}
	defer t.root.Close()
	t.granularity = s.granularity

	out := newEncoder(w)
	out.flushBelow = func() { _ = http.NewResponseController(w).Flush() } // a writer that cannot flush does not buffer
	err = answer(t, newDecoder(http.MaxBytesReader(w, r.Body, maxRequest)), out)
	if err == nil {
		err = out.flush()
	}
	switch {
	case errors.As(err, new(badRequest)): // nothing was sent yet
		http.Error(w, err.Error(), http.StatusBadRequest)
	case err != nil:
		panic(http.ErrAbortHandler) // the answer is incomplete, and must not look complete
	}
}

// sourceTree is an open directory tree.
type sourceTree struct {
	root        *os.Root
	uid, gid    uint32 // owner of the tree's top directory
	volatile    bool   // on tmpfs or ramfs, where writes to mapped memory do not change file times
	granularity time.Duration
}

func openTree(dir string) (*sourceTree, error) {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return nil, err
	}
	t := &sourceTree{root: root}
	var st unix.Stat_t
	var vol unix.Statfs_t
	top, err := root.Open(".")
	if err == nil {
		err = errors.Join(unix.Fstat(int(top.Fd()), &st), unix.Fstatfs(int(top.Fd()), &vol), top.Close())
	}
	if err != nil {
		root.Close()
		return nil, fmt.Errorf("open %s: %w", dir, err)
	}
	t.uid, t.gid, t.volatile = st.Uid, st.Gid, vol.Type == unix.TMPFS_MAGIC || vol.Type == unix.RAMFS_MAGIC
	return t, nil
}

func (t *sourceTree) toAttr(st *unix.Stat_t) attr {
	a := attr{
		Mode: st.Mode & 0o7777, Size: st.Size, Used: st.Blocks * 512, Mtime: st.Mtim.Nano(), Ctime: st.Ctim.Nano(),
		Dev: st.Dev, Ino: st.Ino, Links: uint64(st.Nlink), Kind: kindOther, //nolint:unconvert // its type depends on the processor
	}
	switch st.Mode & unix.S_IFMT {
	case unix.S_IFREG:
		a.Kind = kindFile
	case unix.S_IFDIR:
		a.Kind = kindDir
	case unix.S_IFLNK:
		a.Kind = kindLink
	}
	if st.Uid != t.uid {
		a.UID = 1 + uint64(st.Uid)
	}
	if st.Gid != t.gid {
		a.GID = 1 + uint64(st.Gid)
	}
	return a
}

// badRequest wraps an error that is caused by the other host's request.
type badRequest struct{ error }

// readQueries reads the messages of a request.
func readQueries[T any](in *decoder) (out []T, err error) {
	for {
		var q T
		switch err := in.next(&q); {
		case errors.Is(err, io.EOF):
			return out, nil
		case err != nil:
			return nil, badRequest{err}
		case len(out) == maxQueries:
			return nil, badRequest{fmt.Errorf("more than %d questions in one request", maxQueries)}
		}
		out = append(out, q)
	}
}

// serveList answers with the entries of directories.
func (t *sourceTree) serveList(in *decoder, out encoder) error {
	dirs, err := readQueries[[]byte](in)
	if err != nil {
		return err
	}
	if err := out.flush(); err != nil { // send the headers, so that the other host sees progress
		return err
	}
	for _, dir := range dirs {
		end := listedEntry{Attr: attr{Kind: kindEnd}}
		err := t.listDir(string(dir), out)
		switch {
		case errors.As(err, new(sendError)):
			return err
		case isGone(err):
			end.Attr.Kind = kindGone
		case err != nil:
			end.Why = causeWithoutPath(err)
		}
		if err := out.send(end); err != nil {
			return err
		}
	}
	return nil
}

// sendError wraps a failure to write to the connection. It aborts the whole response, whereas an error in reading a file is
// reported to the client.
type sendError struct{ error }

func (t *sourceTree) listDir(name string, out encoder) error {
	dir, err := t.root.OpenFile(name, os.O_RDONLY|unix.O_DIRECTORY, 0)
	if err != nil {
		return err
	}
	defer dir.Close()
	for {
		names, err := dir.Readdirnames(256)
		for _, n := range names {
			e, err := t.readEntry(int(dir.Fd()), n)
			if isGone(err) {
				continue
			}
			if err != nil {
				return err
			}
			if err := out.send(e); err != nil {
				return sendError{err}
			}
		}
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
	}
}

func (t *sourceTree) readEntry(dir int, name string) (listedEntry, error) {
	var st unix.Stat_t
	if err := unix.Fstatat(dir, name, &st, unix.AT_SYMLINK_NOFOLLOW); err != nil {
		return listedEntry{}, err
	}
	e := listedEntry{Name: []byte(name), Attr: t.toAttr(&st)}
	switch e.Attr.Kind {
	case kindLink:
		target := make([]byte, unix.PathMax)
		n, err := unix.Readlinkat(dir, name, target)
		if errors.Is(err, unix.EINVAL) { // another type of file has replaced the link
			err = fs.ErrNotExist
		}
		e.Target = target[:max(n, 0)]
		return e, err
	case kindDir:
		if fd, err := unix.Openat(dir, name, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0); err == nil {
			e.Xattrs = readXattrs(fd)
			unix.Close(fd)
		}
	}
	return e, nil
}

// isGone reports whether an error means that a file has been removed or replaced.
func isGone(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR) || errors.Is(err, syscall.ELOOP) || errors.Is(err, syscall.ENXIO)
}

// causeWithoutPath returns the cause of an error without the path, which the other host knows.
func causeWithoutPath(err error) string {
	if p := new(fs.PathError); errors.As(err, &p) {
		err = p.Err
	}
	return err.Error()
}
