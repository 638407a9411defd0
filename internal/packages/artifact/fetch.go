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

	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
)

// Source is a host that may have packages. Its methods may be called from any
// goroutine, several at once.
type Source interface {
	// String names the source in messages.
	String() string
	// Describe returns a package's chunks and name, or ErrAbsent.
	Describe(ctx context.Context, d Digest) (PackageDescription, error)
	// Read returns a reader of n bytes of a package, from offset off on. The caller closes it.
	Read(ctx context.Context, d Digest, off, n int64) (io.ReadCloser, error)
}

// PackageDescription is a source's description of a package. Nothing in it is trusted.
type PackageDescription struct {
	Chunks
	Name string `json:"name,omitempty"`
}

// FetcherConfig configures a Fetcher.
type FetcherConfig struct {
	Store *Store
	Rate  int64         // limit in bytes per second for all fetches together; 0 is unlimited
	Ask   time.Duration // timeout for sources to describe a package; default 5 s
	Stall time.Duration // a source that sends nothing for so long has failed; default 15 s
	// Retry bounds the random pause after a source has failed. Default 1 s.
	Retry time.Duration
	// Origin is the HTTP client that downloads from Request.URL. The default has no credentials, and follows only a few
	// redirects, all to https.
	Origin *http.Client
	Logger *slog.Logger // default: discard the log
}

// Fetcher gets packages from other hosts into a store. It may be used from many
// goroutines.
type Fetcher struct {
	cfg     FetcherConfig
	limiter *rate.Limiter
}

const (
	streamsPerSource  = 2         // concurrent requests to one source
	maxSourceFailures = 3         // consecutive failures after which a source is not asked again
	burstBytes        = 256 << 10 // burst size of the rate limit
)

// NewFetcher returns a Fetcher. It starts nothing.
func NewFetcher(cfg FetcherConfig) (*Fetcher, error) {
	if cfg.Store == nil || cfg.Rate < 0 {
		return nil, errors.New("configure fetcher: Store is missing or Rate is negative")
	}
	setDefault(&cfg.Ask, 5*time.Second)
	setDefault(&cfg.Stall, 15*time.Second)
	setDefault(&cfg.Retry, time.Second)
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	f := &Fetcher{cfg: cfg, limiter: rate.NewLimiter(rate.Inf, burstBytes)}
	if cfg.Rate > 0 {
		f.limiter.SetLimit(rate.Limit(cfg.Rate))
	}
	return f, nil
}

// Request is one package to be fetched.
type Request struct {
	Digest  Digest
	Sources []Source
	URL     string // https URL to download from if no source has the package; may be empty
	// Progress is called with the bytes fetched so far, from many goroutines. May be
	// nil.
	Progress func(done, size int64, from string)
}

// Fetch gets a package into the store. It fetches chunks in parallel from all
// sources that have the package, checks each on arrival, and resumes an earlier
// attempt. The URL is the fallback. When Fetch returns nil, the package is
// verified and durable. A source that sends bad data is not asked again.
//
// The error wraps ErrAbsent if no source has the package, ErrCorrupt if the sources send other content, and a
// *SpaceError if the disk lacks free space.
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

	done, silent, errs := f.fetchFromSources(ctx, r)
	if done {
		s.parts.drop(r.Digest)
		return nil
	}
	if n := len(errs); n > 0 && (ctx.Err() != nil || isLocalFault(errs[n-1])) {
		return fmt.Errorf("fetch package %s: %w", r.Digest.Short(), errs[n-1])
	}

	if r.URL != "" {
		err := f.fetchFromURL(ctx, r)
		if err == nil {
			s.parts.drop(r.Digest)
			return nil
		}
		errs = append(errs, err)
	}

	if silent > 0 { // one of the silent hosts may have the package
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

// fetchFromAgreeingSources fetches a package from sources that agree on its chunks.
func (f *Fetcher) fetchFromAgreeingSources(ctx context.Context, r Request, g sourceGroup) error {
	p, err := f.cfg.Store.parts.open(ctx, r.Digest, g.Chunks)
	if err != nil {
		return err
	}
	defer p.close()
	r.Progress(p.fetchedBytes(), g.Size, "")
	download := &chunkDownload{Fetcher: f, part: p, req: r, todo: p.missing(), wake: make(chan struct{})}
	if err := download.run(ctx, g.sources); err != nil {
		return err
	}
	return p.finish(f.cfg.Store, g.Name)
}

// chunkDownload is the transfer of one package from several sources. Each source takes chunk after chunk, as fast as it can.
type chunkDownload struct {
	*Fetcher
	part *partialPackage
	req  Request

	mu       sync.Mutex
	todo     []int // indexes of the chunks that are waiting to be fetched
	inFlight int   // number of chunks being fetched
	fatal    error // a fault of this host, which ends the download
	lastErr  error // the error of the last source that was given up
	wake     chan struct{}
}

func (d *chunkDownload) run(ctx context.Context, sources []Source) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	rand.Shuffle(len(sources), func(i, j int) { sources[i], sources[j] = sources[j], sources[i] })
	var pulling sync.WaitGroup
	for _, src := range sources {
		from := &sourceState{Source: src}
		for range streamsPerSource {
			pulling.Go(func() { d.fetchFrom(ctx, from, cancel) })
		}
	}
	pulling.Wait()

	d.mu.Lock()
	defer d.mu.Unlock()
	switch {
	case d.fatal != nil:
		return d.fatal
	case len(d.part.missing()) == 0:
		return nil
	case d.lastErr != nil:
		return d.lastErr
	}
	return context.Cause(ctx)
}

// sourceState counts the consecutive failures of one source during a download.
type sourceState struct {
	Source
	mu    sync.Mutex
	fails int
}

// recordFailure counts a failure and reports whether the source is now given up.
func (s *sourceState) recordFailure(err error) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.fails++; errors.Is(err, ErrCorrupt) || errors.Is(err, ErrAbsent) {
		s.fails = maxSourceFailures
	}
	return s.fails >= maxSourceFailures
}

func (s *sourceState) recordSuccess() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.fails < maxSourceFailures {
		s.fails = 0
	}
}

func (s *sourceState) isGivenUp() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.fails >= maxSourceFailures
}

// fetchFrom fetches chunks from one source until none is left or the source is given up. If another source fails on a
// chunk, that chunk is queued again.
func (d *chunkDownload) fetchFrom(ctx context.Context, src *sourceState, stop func()) {
	var buf []byte // allocated late, because a small package leaves most goroutines without work
	for ctx.Err() == nil && !src.isGivenUp() {
		i, ok := d.nextChunk(ctx)
		if !ok {
			return
		}

		if buf == nil {
			buf = make([]byte, min(ChunkSize, d.part.chunks.Size))
		}
		err := d.fetchChunk(ctx, src, i, buf)
		d.finishChunk(i, err)
		if err == nil {
			src.recordSuccess()
			d.req.Progress(d.part.fetchedBytes(), d.part.chunks.Size, src.String())
			continue
		}

		if ctx.Err() != nil {
			return
		}
		if isLocalFault(err) {
			d.mu.Lock()
			d.fatal = err
			d.mu.Unlock()
			stop()
			return
		}
		if src.recordFailure(err) {
			d.mu.Lock()
			d.lastErr = fmt.Errorf("from %s: %w", src, err)
			d.mu.Unlock()
			d.cfg.Logger.Warn("a host is not asked again for a package", "package", d.req.Digest.Short(), "host", src.String(), "error", err)
			return
		}
		sleep.For(ctx, jitter(d.cfg.Retry))
	}
}

// nextChunk takes a missing chunk from the queue. If the queue is empty, it waits while other chunks are being fetched,
// because those may fail.
func (d *chunkDownload) nextChunk(ctx context.Context) (int, bool) {
	for {
		d.mu.Lock()
		if len(d.todo) > 0 {
			i := d.todo[0]
			d.todo = d.todo[1:]
			d.inFlight++
			d.mu.Unlock()
			return i, true
		}
		if d.inFlight == 0 {
			d.mu.Unlock()
			return 0, false
		}
		wake := d.wake
		d.mu.Unlock()

		select {
		case <-wake:
		case <-ctx.Done():
			return 0, false
		}
	}
}

// finishChunk records that the fetch of chunk i has ended. It requeues the chunk if it failed, and wakes the goroutines
// that wait in nextChunk.
func (d *chunkDownload) finishChunk(i int, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.inFlight--
	if err != nil {
		d.todo = append(d.todo, i)
	}
	if err != nil || d.inFlight == 0 {
		close(d.wake)
		d.wake = make(chan struct{})
	}
}

// fetchChunk fetches chunk i from src, verifies it and writes it to disk.
func (d *chunkDownload) fetchChunk(ctx context.Context, src Source, i int, buf []byte) error {
	off, n := d.part.chunks.span(i)
	if err := d.cfg.Store.disk.checkSpace(ctx, n); err != nil { // unpacking another package may have used the free space
		return err
	}

	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	w := d.newWatchdog(cancel)
	defer w.stop()

	r, err := src.Read(ctx, d.req.Digest, off, n)
	if err != nil {
		return contextCauseOr(ctx, err)
	}
	defer r.Close()
	if _, err := io.ReadFull(d.rateLimitedReader(ctx, w, r), buf[:n]); err != nil {
		return contextCauseOr(ctx, err)
	}
	return d.part.put(i, buf[:n])
}

// contextCauseOr returns the cause of ctx's end if it has ended, and otherwise err.
func contextCauseOr(ctx context.Context, err error) error {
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

func (f *Fetcher) newWatchdog(cancel context.CancelCauseFunc) *watchdog {
	return &watchdog{time.AfterFunc(f.cfg.Stall, func() { cancel(errStalled) }), f.cfg.Stall}
}

func (w *watchdog) stop() { w.timer.Stop() }

// rateLimitedReader wraps r in a reader that obeys the configured rate limit, and resets the stall watchdog whenever data arrives.
func (f *Fetcher) rateLimitedReader(ctx context.Context, w *watchdog, r io.Reader) io.Reader {
	return &pacedReader{ctx, f.limiter, w, r}
}

type pacedReader struct {
	ctx      context.Context
	limiter  *rate.Limiter
	watchdog *watchdog
	r        io.Reader
}

func (p *pacedReader) Read(b []byte) (int, error) {
	n, err := p.r.Read(b[:min(len(b), burstBytes)])
	if n > 0 {
		p.watchdog.timer.Stop() // waiting for the rate limit is not a stall
		if wait := p.limiter.WaitN(p.ctx, n); wait != nil {
			return n, wait
		}
		p.watchdog.timer.Reset(p.watchdog.after)
	}
	return n, err
}

// jitter returns a random duration below d.
func jitter(d time.Duration) time.Duration { return rand.N(max(d, 1)) }
