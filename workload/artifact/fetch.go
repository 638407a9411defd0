package artifact

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/ganglion-mesh/ganglion/internal/pause"
)

// Source is a host that may have packages. Its methods may be called from any
// goroutine, several at once.
type Source interface {
	// String names the source in messages.
	String() string
	// Describe returns a package's chunks and name, or ErrAbsent.
	Describe(ctx context.Context, d Digest) (Described, error)
	// Read yields n bytes of a package from off on. The caller closes it.
	Read(ctx context.Context, d Digest, off, n int64) (io.ReadCloser, error)
}

// Described is a source's description of a package. Nothing in it is trusted.
type Described struct {
	Chunks
	Name string `json:"name,omitempty"`
}

// FetcherConfig of a Fetcher.
type FetcherConfig struct {
	Store *Store
	Rate  int64         // bytes a second, of all fetches together; 0: unbounded
	Ask   time.Duration // timeout for sources to describe a package; default 5 s
	Stall time.Duration // a source that sends nothing for so long has failed; default 15 s
	// Retry bounds the random pause after a source has failed. Default 1 s.
	Retry time.Duration
	// Origin fetches from a Request's URL. Nil: a client without credentials that
	// follows few redirects, to https alone.
	Origin *http.Client
	Logger *slog.Logger // default: none
}

// Fetcher gets packages from other hosts into a store. It may be used from many
// goroutines.
type Fetcher struct {
	cfg     FetcherConfig
	limiter *rate.Limiter
}

const (
	streams  = 2         // at once from one source
	failures = 3         // in a row, after which a source is not asked again
	burst    = 256 << 10 // bytes that may come at once under a rate
)

// NewFetcher returns a Fetcher. It starts nothing.
func NewFetcher(cfg FetcherConfig) (*Fetcher, error) {
	if cfg.Store == nil || cfg.Rate < 0 {
		return nil, errors.New("configure fetcher: Store is missing or Rate is negative")
	}
	orElse(&cfg.Ask, 5*time.Second)
	orElse(&cfg.Stall, 15*time.Second)
	orElse(&cfg.Retry, time.Second)
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	f := &Fetcher{cfg: cfg, limiter: rate.NewLimiter(rate.Inf, burst)}
	if cfg.Rate > 0 {
		f.limiter.SetLimit(rate.Limit(cfg.Rate))
	}
	return f, nil
}

// Request is one package to be fetched.
type Request struct {
	Digest  Digest
	Sources []Source
	URL     string // https://…, where it is had if no source has it; empty: nowhere
	// Progress is called with the bytes fetched so far, from many goroutines. May be
	// nil.
	Progress func(done, size int64, from string)
}

// Fetch gets a package into the store. It fetches chunks in parallel from all
// sources that have the package, checks each on arrival, and resumes an earlier
// attempt. The URL is the fallback. When Fetch returns nil, the package is
// verified and durable. A source that sends bad data is not asked again.
//
// The error wraps ErrAbsent if no source has the package, ErrCorrupt if the
// sources send other content, and a *SpaceError if the disk lacks room.
func (f *Fetcher) Fetch(ctx context.Context, r Request) error {
	s := f.cfg.Store
	if err := s.parts.claim(ctx, r.Digest); err != nil {
		return err
	}
	defer s.parts.release(r.Digest)
	if s.Has(r.Digest) {
		return nil
	}
	if r.Progress == nil {
		r.Progress = func(int64, int64, string) {}
	}
	done, silent, errs := f.fromSources(ctx, r)
	if done {
		s.parts.drop(r.Digest)
		return nil
	}
	if n := len(errs); n > 0 && (ctx.Err() != nil || isLocalFault(errs[n-1])) {
		return fmt.Errorf("fetch package %s: %w", r.Digest.Short(), errs[n-1])
	}
	if r.URL != "" {
		err := f.fromURL(ctx, r)
		if err == nil {
			s.parts.drop(r.Digest)
			return nil
		}
		errs = append(errs, err)
	}
	if silent > 0 { // one of them may have it
		errs = append(errs, fmt.Errorf("%d of %d hosts could not be asked", silent, len(r.Sources)))
	} else if len(errs) == 0 {
		errs = append(errs, fmt.Errorf("%w at any of %d hosts; apply the app again, or push the package", ErrAbsent, len(r.Sources)))
	}
	return fmt.Errorf("fetch package %s: %w", r.Digest.Short(), errors.Join(errs...))
}

// isLocalFault reports whether an error is a fault of this host, which another source
// cannot fix.
func isLocalFault(err error) bool {
	return errors.As(err, new(*diskError)) || errors.As(err, new(*SpaceError)) || errors.Is(err, ErrRefused)
}

// fromGroup fetches from sources that agree on the package's chunks.
func (f *Fetcher) fromGroup(ctx context.Context, r Request, g group) error {
	p, err := f.cfg.Store.parts.open(ctx, r.Digest, g.Chunks)
	if err != nil {
		return err
	}
	defer p.close()
	r.Progress(p.done(), g.Size, "")
	pl := &pull{Fetcher: f, part: p, req: r, todo: p.missing(), wake: make(chan struct{})}
	if err := pl.run(ctx, g.sources); err != nil {
		return err
	}
	return p.finish(f.cfg.Store, g.Name)
}

// pull is the transfer of one part: the sources take chunk after chunk, each as
// fast as it can.
type pull struct {
	*Fetcher
	part *part
	req  Request

	mu      sync.Mutex
	todo    []int // chunks that nobody has taken
	taken   int   // chunks under way
	fatal   error // of this host
	lastErr error // of a source that was given up
	wake    chan struct{}
}

func (p *pull) run(ctx context.Context, sources []Source) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	rand.Shuffle(len(sources), func(i, j int) { sources[i], sources[j] = sources[j], sources[i] })
	var pulling sync.WaitGroup
	for _, src := range sources {
		from := &supplier{Source: src}
		for range streams {
			pulling.Go(func() { p.from(ctx, from, cancel) })
		}
	}
	pulling.Wait()
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case p.fatal != nil:
		return p.fatal
	case len(p.part.missing()) == 0:
		return nil
	case p.lastErr != nil:
		return p.lastErr
	}
	return context.Cause(ctx)
}

// supplier is a source within one pull.
type supplier struct {
	Source
	mu    sync.Mutex
	fails int
}

// failed counts a failure and reports whether the source is given up.
func (s *supplier) failed(err error) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.fails++; errors.Is(err, ErrCorrupt) || errors.Is(err, ErrAbsent) {
		s.fails = failures
	}
	return s.fails >= failures
}

func (s *supplier) worked() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.fails < failures {
		s.fails = 0
	}
}

func (s *supplier) givenUp() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.fails >= failures
}

// from takes chunks from one source until there is none left to take, or the
// source is given up. A chunk that another source fails on comes back.
func (p *pull) from(ctx context.Context, src *supplier, stop func()) {
	var buf []byte // made late: a small package leaves most streams without work
	for ctx.Err() == nil && !src.givenUp() {
		i, ok := p.take(ctx)
		if !ok {
			return
		}
		if buf == nil {
			buf = make([]byte, min(ChunkSize, p.part.chunks.Size))
		}
		err := p.chunk(ctx, src, i, buf)
		p.settle(i, err)
		if err == nil {
			src.worked()
			p.req.Progress(p.part.done(), p.part.chunks.Size, src.String())
			continue
		}
		if ctx.Err() != nil {
			return
		}
		if isLocalFault(err) {
			p.mu.Lock()
			p.fatal = err
			p.mu.Unlock()
			stop()
			return
		}
		if src.failed(err) {
			p.mu.Lock()
			p.lastErr = fmt.Errorf("from %s: %w", src, err)
			p.mu.Unlock()
			p.cfg.Logger.Warn("a host is not asked again for a package", "package", p.req.Digest.Short(), "host", src.String(), "error", err)
			return
		}
		pause.For(ctx, jitter(p.cfg.Retry))
	}
}

// take takes a chunk that is missing. While others are under way it waits: they
// may fail.
func (p *pull) take(ctx context.Context) (int, bool) {
	for {
		p.mu.Lock()
		if len(p.todo) > 0 {
			i := p.todo[0]
			p.todo = p.todo[1:]
			p.taken++
			p.mu.Unlock()
			return i, true
		}
		if p.taken == 0 {
			p.mu.Unlock()
			return 0, false
		}
		wake := p.wake
		p.mu.Unlock()
		select {
		case <-wake:
		case <-ctx.Done():
			return 0, false
		}
	}
}

// settle requeues chunk i if it failed, and wakes the goroutines that wait for
// one.
func (p *pull) settle(i int, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.taken--
	if err != nil {
		p.todo = append(p.todo, i)
	}
	if err != nil || p.taken == 0 {
		close(p.wake)
		p.wake = make(chan struct{})
	}
}

// chunk fetches one chunk.
func (p *pull) chunk(ctx context.Context, src Source, i int, buf []byte) error {
	off, n := p.part.chunks.span(i)
	if err := p.cfg.Store.disk.checkSpace(ctx, n); err != nil { // an unpacking may have taken the room
		return err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	w := p.watch(cancel)
	defer w.stop()
	r, err := src.Read(ctx, p.req.Digest, off, n)
	if err != nil {
		return cause(ctx, err)
	}
	defer r.Close()
	if _, err := io.ReadFull(p.paced(ctx, w, r), buf[:n]); err != nil {
		return cause(ctx, err)
	}
	return p.part.put(i, buf[:n])
}

// cause returns the cause of ctx's end if it has ended, and otherwise err.
func cause(ctx context.Context, err error) error {
	if c := context.Cause(ctx); c != nil {
		return c
	}
	return err
}

// errStalled ends a transfer that has stopped receiving data.
var errStalled = errors.New("no data arrived for too long")

// watchdog ends a transfer that stalls.
type watchdog struct {
	timer *time.Timer
	after time.Duration
}

func (f *Fetcher) watch(cancel context.CancelCauseFunc) *watchdog {
	return &watchdog{time.AfterFunc(f.cfg.Stall, func() { cancel(errStalled) }), f.cfg.Stall}
}

func (w *watchdog) stop() { w.timer.Stop() }

// paced reads at the configured rate and resets the watchdog on progress.
func (f *Fetcher) paced(ctx context.Context, w *watchdog, r io.Reader) io.Reader {
	return &pacedReader{ctx, f.limiter, w, r}
}

type pacedReader struct {
	ctx     context.Context
	limiter *rate.Limiter
	dog     *watchdog
	r       io.Reader
}

func (p *pacedReader) Read(b []byte) (int, error) {
	n, err := p.r.Read(b[:min(len(b), burst)])
	if n > 0 {
		p.dog.timer.Stop() // waiting for the rate limit is not a stall
		if wait := p.limiter.WaitN(p.ctx, n); wait != nil {
			return n, wait
		}
		p.dog.timer.Reset(p.dog.after)
	}
	return n, err
}

// jitter is a random part of d.
func jitter(d time.Duration) time.Duration { return rand.N(max(d, 1)) }
