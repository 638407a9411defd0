package packages

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/pause"
	"github.com/ganglion-mesh/ganglion/workload/artifact"
)

// job fetches and unpacks one package. It ends on success, or when the package becomes unwanted.
type job struct {
	k      *Keeper
	ref    Ref
	from   string
	cancel context.CancelFunc

	state   State // guarded by Keeper.mu
	updated time.Time

	noSpace bool // the last try failed for lack of space; guarded by Keeper.mu

	failing time.Time // since when no source has an intact package; zero otherwise
}

const (
	retryMin      = 500 * time.Millisecond
	retryMax      = 30 * time.Second
	progressEvery = time.Second // between two progress updates
)

func (j *job) run(ctx context.Context) {
	defer j.end()
	ctx = context.WithValue(ctx, jobKey{}, j)
	wait := retryMin
	for ctx.Err() == nil {
		err := j.try(ctx)
		if err == nil || ctx.Err() != nil {
			return
		}
		if j.failed(err) {
			j.k.log.Debug("get package of an earlier version", "package", j.ref.Digest.Short(), "error", err)
		} else {
			j.k.log.Warn("get package", "package", j.ref.Digest.Short(), "error", err)
		}
		pause.For(ctx, pause.Jitter(wait))
		wait = min(2*wait, retryMax)
	}
}

// end takes the job off the list, whether it did its work or was cancelled. If it
// is wanted again by now, another one begins.
func (j *job) end() {
	j.k.mu.Lock()
	defer j.k.mu.Unlock()
	delete(j.k.running, j.ref)
	if j.k.have(j.ref) {
		delete(j.k.asked, j.ref)
		j.k.short.need = 0 // there was room for a package
	}
	j.k.reviewShortage()
	j.k.announce()
	j.k.signal()
}

// try fetches and unpacks once.
func (j *job) try(ctx context.Context) error {
	select {
	case j.k.slots <- struct{}{}:
		defer func() { <-j.k.slots }()
	case <-ctx.Done():
		return ctx.Err()
	}
	if j.k.have(j.ref) {
		return nil
	}
	err := j.fetch(ctx, j.ref.Digest, func(done, size int64, from string) {
		j.progress(fmt.Sprintf("fetching package %s: %s of %s%s", j.ref.Digest.Short(), artifact.Bytes(done), artifact.Bytes(size), fromText(from)))
	})
	if err != nil || j.ref.Plain == onlyStored {
		return err
	}
	j.say("unpacking package " + j.ref.Digest.Short())
	if err := j.k.cfg.Admit(ctx, j.ref.Digest); err != nil {
		return err
	}
	if j.ref.Image {
		return j.unpackImage(ctx)
	}
	_, err = j.k.cfg.Store.Unpack(ctx, j.ref.Digest, j.ref.Plain)
	return err
}

// fetch gets the job's package, or a layer of it, unless it is here.
func (j *job) fetch(ctx context.Context, d artifact.Digest, progress func(done, size int64, from string)) error {
	if j.k.cfg.Store.Has(d) {
		return nil
	}
	return j.k.cfg.Fetcher.Fetch(ctx, artifact.Request{Digest: d, Sources: j.k.cfg.Sources(j.from), URL: j.ref.URL, Progress: progress})
}

func fromText(source string) string {
	if source == "" {
		return ""
	}
	return " from " + source
}

// progress updates the state, at most every progressEvery.
func (j *job) progress(why string) {
	j.k.mu.Lock()
	defer j.k.mu.Unlock()
	if time.Since(j.updated) < progressEvery {
		return
	}
	j.updated = time.Now()
	j.set(State{Failed: j.state.Failed, Why: why})
}

func (j *job) say(why string) {
	j.k.mu.Lock()
	defer j.k.mu.Unlock()
	j.updated = time.Time{} // a new step shows its first progress at once
	j.set(State{Failed: j.state.Failed, Why: why})
}

// set is called with Keeper.mu held.
func (j *job) set(st State) {
	if j.state != st {
		j.state = st
		j.k.announce()
	}
}

// failed records a failure. An absent or corrupt package fails only after Config.Patience,
// because it may still be on its way to the sources. Faults of this host or the network never
// count against a package. It reports whether the package is only a spare one. Such a package is
// given up for a while if it has failed or does not fit.
func (j *job) failed(err error) (spare bool) {
	now := time.Now()
	bad := false
	switch {
	case errors.Is(err, artifact.ErrRefused):
		bad = true
	case errors.Is(err, artifact.ErrAbsent), errors.Is(err, artifact.ErrCorrupt):
		if j.failing.IsZero() {
			j.failing = now
		}
		bad = now.Sub(j.failing) >= j.k.cfg.Patience
	default:
		j.failing = time.Time{}
	}
	j.k.mu.Lock()
	defer j.k.mu.Unlock()
	j.set(State{Failed: bad, Stuck: true, Why: err.Error()})
	j.noSpace = errors.As(err, new(*artifact.SpaceError))
	spare = j.k.spare[j.ref] && !j.required()
	if spare && (bad || j.noSpace) {
		j.k.givenUp[j.ref.Digest] = now
		j.k.signal()
	}
	return spare
}

// required reports whether other packages may give way to this one: it is wanted, or a push waits
// for it. The request of a copy is not enough, because it outlasts a rollback. It is called with
// Keeper.mu held.
func (j *job) required() bool {
	_, asked := j.k.asked[j.ref]
	return j.k.wanted[j.ref] || asked && j.ref.Plain == onlyStored
}
