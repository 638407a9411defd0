package artifact

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"slices"
	"strings"
	"sync"

	"github.com/ganglion-mesh/ganglion/internal/lib/bootclock"
	"github.com/ganglion-mesh/ganglion/internal/lib/bytesize"
)

// The directories and files of a store. Copies may traverse the store and dirTrees to reach the unpacked package that
// they have a Grant for; the rest is private to the agent.
const (
	dirPackages = "packages" // complete packages, named by hex digest; HEX.meta has the chunk hashes and name
	dirParts    = "parts"    // packages that are being fetched
	dirTrees    = "trees"    // unpacked packages, named by hex digest; HEX.meta has the unpacked size
	dirTemp     = "tmp"      // unfinished work; emptied by Open
	fileOrder   = "order.json"
	fileAges    = "ages.json"

	metaSuffix = ".meta"
)

// Config configures a Store.
type Config struct {
	Dir    string // the store's directory; created if it does not exist
	Limits Limits
	// Spare is how many bytes of the file system the store leaves free for other programs. Default 64 MiB.
	Spare int64
	// MakeRoom is called, with the number of bytes needed, when a write is about to fail for lack of space. It may remove
	// packages, and the write goes on if it then fits. May be nil.
	MakeRoom func(ctx context.Context, need int64)
	Logger   *slog.Logger // default: discard the log
}

func (c *Config) validate() error {
	if c.Dir == "" {
		return errors.New("configure artifact store: Dir is missing")
	}
	if c.Spare < 0 {
		return errors.New("configure artifact store: Spare is negative")
	}
	c.Limits = c.Limits.withDefaults()
	setDefault(&c.Spare, 64<<20)
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	return nil
}

// Store keeps packages and their unpacked trees on disk. Every visible package is
// complete and verified: everything is made elsewhere, flushed, and put in place
// by one rename. Its methods may be called from any goroutine.
type Store struct {
	Images *Images

	cfg   Config
	disk  *disk
	parts *partialFetchStore

	mu         sync.Mutex
	entries    index
	useCounter uint64 // counts uses of packages, to order them by last use

	building sync.Map // maps each directory being built to a channel that is closed when that ends

	grantsMu sync.Mutex         // held while the permissions of an unpacked package change; locked after mu
	grants   map[string][]Grant // by holder
}

// index has an entry for each package of a store.
type index map[Digest]*entry

// entry describes a package that is stored, unpacked or both.
type entry struct {
	meta       meta
	hasPackage bool
	trees      map[string]int64 // size in bytes of each unpacked directory, keyed by its name
	used       uint64
}

// meta is the content of the metadata file next to a package.
type meta struct {
	Chunks
	Name string `json:"name,omitempty"`

	PushedBy []string `json:"pushed_by,omitempty"` // the last maxPushers values of PutOptions.By
}

// maxPushers is how many of its pushers a package remembers. A forgotten one has to push again.
const maxPushers = 32

// treeMeta is the content of the metadata file next to an unpacked package. Unpacked files are not flushed at once,
// because that would delay the copies and everything else on the disk. Until FlushUnpackedFiles has flushed them, they are valid
// only in the boot that made them, and are unpacked again after a reboot.
type treeMeta struct {
	Bytes   int64  `json:"bytes"`
	Files   int    `json:"files"`
	Boot    string `json:"boot,omitempty"`
	Settled bool   `json:"settled,omitempty"`
}

// valid reports whether the unpacked files are known to be complete.
func (m treeMeta) valid() bool {
	boot, _ := bootclock.Read()
	return m.Settled || m.Boot != "" && m.Boot == boot
}

// Info describes a package in a store.
type Info struct {
	Digest   Digest
	Name     string // display name under which the package was pushed
	Size     int64  // size of the packed package in bytes; 0 if only its unpacked files are left
	Unpacked int64  // total size of the package's unpacked files, in bytes
	Used     uint64 // orders packages by last use; higher is more recent
}

// Open opens the store and removes the unfinished work that a crash has left.
func Open(cfg Config) (*Store, error) {
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	s := &Store{cfg: cfg, disk: &disk{dir: cfg.Dir, spare: cfg.Spare, freeUpSpace: cfg.MakeRoom}, entries: index{}, grants: map[string][]Grant{}}
	s.Images = &Images{store: s, listing: make(chan struct{}, LayersAtOnce)}
	s.parts = &partialFetchStore{disk: s.disk, log: cfg.Logger, fetching: map[Digest]chan struct{}{}}
	if err := s.disk.makeDirs(); err != nil {
		return nil, fmt.Errorf("open artifact store: %w", err)
	}
	scan := scanner{disk: s.disk, limit: cfg.Limits.Package, log: cfg.Logger, entries: s.entries}
	if err := errors.Join(scan.scanPackages(), scan.scanTrees()); err != nil {
		return nil, fmt.Errorf("open artifact store: %w", err)
	}
	s.loadLRUOrder()
	return s, nil
}

// entry returns the entry of d, a new one if there is none. It is called with
// Store.mu held, or during Open.
func (i index) entry(d Digest) *entry {
	e := i[d]
	if e == nil {
		e = &entry{trees: map[string]int64{}}
		i[d] = e
	}
	return e
}

// Has reports whether the complete package is in the store.
func (s *Store) Has(d Digest) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	e := s.entries[d]
	return e != nil && e.hasPackage
}

// Open opens a package to read. The caller closes the file.
func (s *Store) Open(d Digest) (*os.File, error) {
	s.markUsed(d)
	if !s.Has(d) {
		return nil, fmt.Errorf("open package %s: %w", d.Short(), ErrAbsent)
	}
	f, err := os.Open(s.disk.path(dirPackages, d.hex()))
	if errors.Is(err, fs.ErrNotExist) {
		err = ErrAbsent // something other than the store has removed the file
		s.mu.Lock()
		s.entries.entry(d).hasPackage = false
		s.mu.Unlock()
	}
	if err != nil {
		return nil, fmt.Errorf("open package %s: %w", d.Short(), err)
	}
	return f, nil
}

// Chunks returns the hashes of a package's pieces.
func (s *Store) Chunks(d Digest) (Chunks, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	e := s.entries[d]
	if e == nil || !e.hasPackage {
		return Chunks{}, fmt.Errorf("read chunks of package %s: %w", d.Short(), ErrAbsent)
	}
	return e.meta.Chunks, nil
}

// Name returns the name that the package was pushed with; empty if that is not
// known.
func (s *Store) Name(d Digest) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	if e := s.entries[d]; e != nil {
		return e.meta.Name
	}
	return ""
}

// PushedBy returns the senders who have shown that they have a package's content; see PutOptions.By.
func (s *Store) PushedBy(d Digest) []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	if e := s.entries[d]; e != nil {
		return slices.Clone(e.meta.PushedBy)
	}
	return nil
}

// List describes all packages, ordered by digest.
func (s *Store) List() []Info {
	s.mu.Lock()
	defer s.mu.Unlock()
	out := make([]Info, 0, len(s.entries))
	for d, e := range s.entries {
		out = append(out, e.info(d))
	}
	slices.SortFunc(out, func(a, b Info) int { return strings.Compare(string(a.Digest), string(b.Digest)) })
	return out
}

func (e *entry) info(d Digest) Info {
	i := Info{Digest: d, Name: e.meta.Name, Used: e.used}
	if e.hasPackage {
		i.Size = e.meta.Size
	}
	for _, n := range e.trees {
		i.Unpacked += n
	}
	return i
}

// Size returns the total bytes of all packages and their unpacked files.
func (s *Store) Size() (n int64) {
	for _, i := range s.List() {
		n += i.Size + i.Unpacked
	}
	return n
}

// markUsed makes a package the most recently used one.
func (s *Store) markUsed(d Digest) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if e := s.entries[d]; e != nil {
		s.useCounter++
		e.used = s.useCounter
	}
}

// PutOptions describe the package to store.
type PutOptions struct {
	Want Digest // the expected digest; other content is refused. Empty accepts any
	Name string // display name of the package
	Size int64  // expected bytes, so that a lack of space shows before the transfer; 0: unknown
	By   string // id of the sender, if it is to be remembered
}

// Put stores a package and returns its digest. It is durable when Put returns, and
// invisible before. Putting an existing package costs only the reading.
func (s *Store) Put(ctx context.Context, r io.Reader, opt PutOptions) (Digest, error) {
	if opt.Size > s.cfg.Limits.Package {
		return "", fmt.Errorf("store package: %w", tooLarge(s.cfg.Limits.Package))
	}
	if opt.Size > 0 {
		if err := s.disk.checkSpace(ctx, opt.Size); err != nil {
			return "", fmt.Errorf("store package: %w", err)
		}
	}

	f, err := os.CreateTemp(s.disk.path(dirTemp), "put-")
	if err != nil {
		return "", fmt.Errorf("store package: %w", err)
	}
	defer os.Remove(f.Name()) //nolint:errcheck // gone if it was put in place
	defer f.Close()

	sum := newChunker()
	n, err := s.receive(ctx, f, sum, io.LimitReader(contextReader{ctx, r}, s.cfg.Limits.Package+1))
	if err == nil && n > s.cfg.Limits.Package {
		err = tooLarge(s.cfg.Limits.Package)
	}
	if err == nil && n == 0 {
		err = refused("the package is empty")
	}
	if err != nil {
		return "", fmt.Errorf("store package: %w", err)
	}

	d, chunks := sum.finish()
	if opt.Want != "" && d != opt.Want {
		return "", fmt.Errorf("store package %s: %w: got %s", opt.Want.Short(), ErrCorrupt, d.Short())
	}
	m := meta{Chunks: chunks, Name: cleanName(opt.Name)}
	if opt.By != "" {
		m.PushedBy = []string{opt.By}
	}
	return d, s.commit(f, d, m)
}

// receive copies r to f and sum. It hashes one block while it reads and writes the next. It also starts each block's
// write-back at once, so that the flush at the end is short.
func (s *Store) receive(ctx context.Context, f *os.File, sum *chunker, r io.Reader) (size int64, err error) {
	const block = 1 << 20
	var hashing sync.WaitGroup
	defer hashing.Wait()
	out := &spaceCheckingWriter{ctx: ctx, disk: s.disk, w: f}
	for buf, other := new(bytes.Buffer), new(bytes.Buffer); ; buf, other = other, buf {
		buf.Reset()
		n, err := buf.ReadFrom(io.LimitReader(r, block))
		if err == nil && n > 0 {
			_, err = out.Write(buf.Bytes())
		}
		if err != nil || n == 0 {
			return size, err
		}
		startWriteback(f, size, n)
		size += n
		hashing.Wait()
		hashing.Go(func() { _, _ = sum.Write(buf.Bytes()) })
	}
}

// commit moves a verified file into the store as package d. The file is flushed before it becomes visible.
func (s *Store) commit(f *os.File, d Digest, m meta) error {
	if err := s.disk.sync(f); err != nil {
		return fmt.Errorf("store package %s: %w", d.Short(), err)
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	if e := s.entries[d]; e != nil && e.hasPackage {
		m.Name = firstNonEmpty(m.Name, e.meta.Name)
		others := slices.DeleteFunc(slices.Clone(e.meta.PushedBy), func(id string) bool { return slices.Contains(m.PushedBy, id) })
		m.PushedBy = append(m.PushedBy, others[:min(len(others), maxPushers-len(m.PushedBy))]...)
	}
	err := s.disk.writeJSON(s.disk.path(dirPackages, d.hex()+metaSuffix), m)
	if err == nil {
		err = os.Rename(f.Name(), s.disk.path(dirPackages, d.hex()))
	}
	if err == nil {
		err = s.disk.syncDir(s.disk.path(dirPackages))
	}
	if err != nil {
		return fmt.Errorf("store package %s: %w", d.Short(), err)
	}

	e := s.entries.entry(d)
	e.meta, e.hasPackage = m, true
	s.useCounter++
	e.used = s.useCounter
	return nil
}

func firstNonEmpty(preferred, fallback string) string {
	if preferred == "" {
		return fallback
	}
	return preferred
}

// spaceCheckingWriter is a writer that fails with a *SpaceError before the file system is full.
type spaceCheckingWriter struct {
	ctx   context.Context
	disk  *disk
	w     io.Writer
	since int64 // bytes written since free space was last checked
}

// spaceCheckBytes is how many bytes are written between two checks of the free space.
const spaceCheckBytes = 8 << 20

func (w *spaceCheckingWriter) Write(p []byte) (int, error) {
	if w.since == 0 || w.since > spaceCheckBytes {
		if err := w.disk.checkSpace(w.ctx, int64(len(p))); err != nil {
			return 0, err
		}
		w.since = 0
	}
	n, err := w.w.Write(p)
	w.since += int64(n)
	return n, err
}

// SpaceError reports that the file system lacks the free space for a package.
type SpaceError struct {
	Dir        string
	Need, Free int64 // bytes needed, and bytes available after subtracting Config.Spare
}

func (e *SpaceError) Error() string {
	return fmt.Sprintf("no space: %s are needed below %s and %s may be used; free some", bytesize.Binary(e.Need), e.Dir, bytesize.Binary(max(e.Free, 0)))
}

// contextReader is a reader that fails once its context has ended.
type contextReader struct {
	ctx context.Context
	r   io.Reader
}

func (c contextReader) Read(p []byte) (int, error) {
	if err := c.ctx.Err(); err != nil {
		return 0, err
	}
	return c.r.Read(p)
}
