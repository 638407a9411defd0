package packages

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/lib/bytesize"
	"github.com/ganglion-mesh/ganglion/internal/lib/doubling"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/packages/artifact"
)

// fetchJob fetches and unpacks one package, with retries. It ends on success, or when the package is no longer wanted.
type fetchJob struct {
	manager    *Manager
	ref        Ref
	sourceHost string
	cancel     context.CancelFunc

	state   State // guarded by Manager.mu
	updated time.Time

	noSpace bool // the last try failed for lack of space; guarded by Manager.mu

	failingSince time.Time // when the package was first found missing or corrupt at all sources; zero if it is not
}

const (
	retryMin      = 500 * time.Millisecond
	retryMax      = 30 * time.Second
	progressEvery = time.Second // minimum time between two progress updates
)

func (j *fetchJob) run(ctx context.Context) {
	defer j.finish()
	ctx = context.WithValue(ctx, fetchJobContextKey{}, j)
	wait := retryMin
	for ctx.Err() == nil {
		err := j.attempt(ctx)
		if err == nil || ctx.Err() != nil {
			return
		}
		if j.recordFailure(err) {
			j.manager.log.Debug("get package of an earlier version", "package", j.ref.Digest.Short(), "error", err)
		} else {
			j.manager.log.Warn("get package", "package", j.ref.Digest.Short(), "error", err)
		}
		sleep.For(ctx, sleep.Jitter(wait))
		wait = doubling.Next(wait, retryMin, retryMax)
	}
}

// finish removes the job from the running jobs, whether it succeeded or was cancelled. If its package is wanted again by
// now, Run starts a new job.
func (j *fetchJob) finish() {
	j.manager.mu.Lock()
	defer j.manager.mu.Unlock()
	delete(j.manager.running, j.ref)
	if j.manager.hasPackage(j.ref) {
		delete(j.manager.requests, j.ref)
		j.manager.shortage.need = 0 // this package has fitted on the disk, so the shortage may be over
	}
	j.manager.clearShortageIfOver()
	j.manager.notifyChanged()
	j.manager.wakeRun()
}

// attempt tries once to download the package, check that it is allowed to run, and unpack it.
func (j *fetchJob) attempt(ctx context.Context) error {
	select {
	case j.manager.slots <- struct{}{}:
		defer func() { <-j.manager.slots }()
	case <-ctx.Done():
		return ctx.Err()
	}

	if j.manager.hasPackage(j.ref) {
		return nil
	}
	err := j.fetch(ctx, j.ref.Digest, func(done, size int64, from string) {
		j.setProgress(fmt.Sprintf("fetching package %s: %s of %s%s", j.ref.Digest.Short(), bytesize.Binary(done), bytesize.Binary(size), fromSourceSuffix(from)))
	})
	if err != nil || j.ref.Plain == onlyStored {
		return err
	}

	j.setPhase("unpacking package " + j.ref.Digest.Short())
	if err := j.manager.cfg.Admit(ctx, j.ref.Digest); err != nil {
		return err
	}
	if j.ref.Image {
		return j.unpackImage(ctx)
	}
	_, err = j.manager.cfg.Store.Unpack(ctx, j.ref.Digest, j.ref.Plain)
	return err
}

// fetch downloads the job's package, or one of its layers, unless the store already has it.
func (j *fetchJob) fetch(ctx context.Context, d artifact.Digest, progress func(done, size int64, from string)) error {
	if j.manager.cfg.Store.Has(d) {
		return nil
	}
	return j.manager.cfg.Fetcher.Fetch(ctx, artifact.Request{Digest: d, Sources: j.manager.cfg.Sources(j.sourceHost), URL: j.ref.URL, Progress: progress})
}

func fromSourceSuffix(source string) string {
	if source == "" {
		return ""
	}
	return " from " + source
}

// setProgress shows a progress message in the job's state, at most once every progressEvery.
func (j *fetchJob) setProgress(message string) {
	j.manager.mu.Lock()
	defer j.manager.mu.Unlock()
	if time.Since(j.updated) < progressEvery {
		return
	}
	j.updated = time.Now()
	j.setState(State{Failed: j.state.Failed, Why: message})
}

func (j *fetchJob) setPhase(message string) {
	j.manager.mu.Lock()
	defer j.manager.mu.Unlock()
	j.updated = time.Time{} // a new step shows its first progress at once
	j.setState(State{Failed: j.state.Failed, Why: message})
}

// setState replaces the job's state, and notifies the callers of Changed if it differs. It is called with Manager.mu held.
func (j *fetchJob) setState(st State) {
	if j.state != st {
		j.state = st
		j.manager.notifyChanged()
	}
}

// recordFailure puts an error into the job's state. The package is marked as failed if it was refused, or if it has stayed
// missing or corrupt for Config.Patience. Errors of this host or the network never do that. The result is true if the
// package was only being prefetched for a possible rollback. Such a prefetch is suspended for a while if the package has
// failed or does not fit.
func (j *fetchJob) recordFailure(err error) (onlyForRollback bool) {
	now := time.Now()
	bad := false
	switch {
	case errors.Is(err, artifact.ErrRefused):
		bad = true
	case errors.Is(err, artifact.ErrAbsent), errors.Is(err, artifact.ErrCorrupt):
		if j.failingSince.IsZero() {
			j.failingSince = now
		}
		bad = now.Sub(j.failingSince) >= j.manager.cfg.Patience
	default:
		j.failingSince = time.Time{}
	}

	j.manager.mu.Lock()
	defer j.manager.mu.Unlock()
	j.setState(State{Failed: bad, Stuck: true, Why: err.Error()})
	j.noSpace = errors.As(err, new(*artifact.SpaceError))
	onlyForRollback = j.manager.spare[j.ref] && !j.isRequired()
	if onlyForRollback && (bad || j.noSpace) {
		j.manager.givenUp[j.ref.Digest] = now
		j.manager.wakeRun()
	}
	return onlyForRollback
}

// isRequired reports whether this download may evict other packages to make space. It may if the package is on this host's
// list of needed packages, or is being uploaded to the mesh. A request through Manager.Get does not count, because it stays
// active for minutes after the copy has stopped needing the package. The caller holds Manager.mu.
func (j *fetchJob) isRequired() bool {
	_, asked := j.manager.requests[j.ref]
	return j.manager.wanted[j.ref] || asked && j.ref.Plain == onlyStored
}
