//go:build linux

package transfer

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/lib/bootclock"
	"github.com/ganglion-mesh/ganglion/internal/lib/bytesize"
)

// Owner is a user and group by number.
type Owner struct{ UID, GID int }

// Config configures a Receiver.
type Config struct {
	// Dir is a directory for this transfer alone. The tree is Dir/data; all else in Dir
	// may be removed when no Receiver uses it.
	Dir string
	// Client is the HTTP client for fetching the files. URL is the base address, without a trailing slash, at which the
	// sending host serves them (see the Source handler).
	Client *http.Client
	URL    string
	// Owner is the app's user and group on this host, which may differ from those on the sending host. It is applied to all
	// files that have the same owner as the source's top directory. Other files keep their numeric IDs. Nil means the user
	// of this process.
	Owner *Owner
	// Reserve is how many bytes of the disk must stay free. Default: 64 MiB.
	Reserve int64
	// Stall is how long a pass waits for data from the other host before it fails. Default: 2 minutes.
	Stall time.Duration
}

// Data is the name of the subdirectory of Config.Dir that holds the transferred files.
const Data = "data"

// ErrNotAssigned means that the home does not know this host as a holder. That is normal for a moment after the leader has
// changed the home or the holders.
var ErrNotAssigned = errors.New("that host has not yet learned from the leader that this host holds the mirror")

// ErrNoSource means that the other host has no such directory.
var ErrNoSource = errors.New("the directory does not exist there")

// FreeSpaceError means that the tree does not fit on the disk.
type FreeSpaceError struct {
	Dir        string
	Need, Free int64 // bytes
}

func (e *FreeSpaceError) Error() string {
	return fmt.Sprintf("no room on the disk of %s: %s are needed and %s are free", e.Dir, bytesize.Decimal(e.Need), bytesize.Decimal(e.Free))
}

// Result describes a finished pass of a Receiver.
type Result struct {
	// Exact is true if no file was seen to change while it was being copied. The local tree is sure to equal the source only
	// if, in addition, all writers were stopped before the sync began.
	Exact    bool
	Received int64 // bytes of file content transferred
	// Skipped names some of the sockets, pipes and devices, which are not copied.
	// SkippedAll is how many there are.
	Skipped    []string
	SkippedAll int
}

// Receiver pulls one tree. Only Progress may be called while another method runs.
type Receiver struct {
	cfg   Config
	dest  *destinationTree
	index *fileIndex
	buf   []byte
	flush func(fd int) error // flushes the file system that fd is on (syncfs)

	progress byteProgress
}

// byteProgress counts how many bytes of a tree have been handled, out of its total size.
type byteProgress struct{ done, total atomic.Int64 }

// Open creates the tree in cfg.Dir, or resumes an existing one. It makes the
// directory if necessary.
func Open(cfg Config) (_ *Receiver, err error) {
	if cfg.Dir == "" || cfg.Client == nil || cfg.URL == "" {
		return nil, errors.New("configure transfer: Dir, Client or URL is missing")
	}
	if cfg.Reserve == 0 {
		cfg.Reserve = 64 << 20
	}
	if cfg.Stall == 0 {
		cfg.Stall = 2 * time.Minute
	}

	data := filepath.Join(cfg.Dir, Data)
	if err := os.MkdirAll(data, 0o700); err != nil {
		return nil, fmt.Errorf("open transfer: %w", err)
	}
	r := &Receiver{cfg: cfg, dest: &destinationTree{dir: cfg.Dir, user: cfg.Owner}, buf: make([]byte, blockSize), flush: unix.Syncfs}
	defer func() {
		if err != nil {
			err = fmt.Errorf("open transfer: %w", errors.Join(err, r.Close()))
		}
	}()

	if r.dest.root, err = os.OpenRoot(data); err != nil {
		return nil, err
	}
	if r.dest.vol, err = r.dest.root.Open("."); err != nil {
		return nil, err
	}

	boot, err := bootclock.ID()
	if err != nil {
		return nil, err
	}
	var st unix.Stat_t
	if err := unix.Fstat(int(r.dest.vol.Fd()), &st); err != nil {
		return nil, err
	}
	r.index, err = openFileIndex(cfg.Dir, boot, st.Ino)
	return r, err
}

// Close releases the Receiver's files. The tree stays, and another Receiver can go
// on with it.
func (r *Receiver) Close() error {
	var errs []error
	if r.index != nil {
		errs = append(errs, r.index.db.Close())
	}
	if r.dest.vol != nil {
		errs = append(errs, r.dest.vol.Close())
	}
	if r.dest.root != nil {
		errs = append(errs, r.dest.root.Close())
	}
	return errors.Join(errs...)
}

// Progress returns how many bytes of the tree have arrived, and the tree's total size. Both are zero until the first listing
// is complete.
func (r *Receiver) Progress() (done, total int64) {
	return r.progress.done.Load(), r.progress.total.Load()
}

// errDamaged means that the tree does not match the index.
var errDamaged = errors.New("files of an unfinished transfer are missing")

// SyncOnce fetches the changes since the last pass, and everything not fetched yet.
// Its work is durable when it returns nil. After an error, the next pass resumes
// the work.
func (r *Receiver) SyncOnce(ctx context.Context) (Result, error) {
	res, err := r.runPass(ctx, false)
	if errors.Is(err, errDamaged) {
		res, err = r.runPass(ctx, true)
	}
	return res, err
}

func (r *Receiver) runPass(ctx context.Context, clearFileRecords bool) (Result, error) {
	n, err := r.index.beginPass(clearFileRecords)
	if err != nil {
		return Result{}, r.dest.wrapDiskError("begin", err)
	}
	p := &receivePass{cfg: &r.cfg, dest: r.dest, index: r.index, buf: r.buf, progress: &r.progress, number: n, Result: Result{Exact: true}}
	for _, stage := range []func(context.Context) error{p.listTree, p.removeStaleEntries, p.checkFreeSpace, p.fetchChangedEntries, p.applyLinksAndDirMetadata} {
		if err := stage(ctx); err != nil {
			return p.Result, err
		}
	}
	if err := r.flush(int(r.dest.vol.Fd())); err != nil {
		return p.Result, r.dest.wrapDiskError("flush", err)
	}
	return p.Result, nil
}

// receivePass is one pass of a Receiver.
type receivePass struct {
	cfg      *Config
	dest     *destinationTree
	index    *fileIndex
	buf      []byte
	progress *byteProgress

	Result
	number       uint64
	totalBytes   int64 // disk space of all listed files
	currentBytes int64 // bytes of the files that are up to date
	neededBytes  int64 // bytes of the files to fetch, less their local size
	currentFiles int   // number of files that are already up to date
}

// checkFreeSpace fails if the disk cannot hold the files to fetch.
func (p *receivePass) checkFreeSpace(context.Context) error {
	var vol unix.Statfs_t
	if err := unix.Fstatfs(int(p.dest.vol.Fd()), &vol); err != nil {
		return p.dest.wrapDiskError("look for room", err)
	}
	free := int64(vol.Bavail) * vol.Bsize //nolint:unconvert // its type depends on the processor
	if need := max(p.neededBytes, 0) + p.cfg.Reserve; need > free {
		return &FreeSpaceError{Dir: p.cfg.Dir, Need: need, Free: free}
	}
	return nil
}

// isMissing reports whether an error means that a path is not there.
func isMissing(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ENOTDIR)
}
