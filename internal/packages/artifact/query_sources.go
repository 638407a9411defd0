package artifact

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"
)

// fetchFromSources fetches a package from the hosts that have it. If the hosts that answer first fail to deliver it, the
// slower ones are asked again. It also returns the number of hosts that did not answer.
func (f *Fetcher) fetchFromSources(ctx context.Context, r Request) (done bool, silent int, errs []error) {
	asked := r.Sources
	for _, extraWait := range []time.Duration{f.cfg.Ask / 10, f.cfg.Ask} {
		groups, unresponsive := f.querySources(ctx, r.Digest, asked, extraWait)
		for _, g := range groups {
			err := f.fetchFromAgreeingSources(ctx, r, g)
			if err == nil {
				return true, 0, nil
			}
			errs = append(errs, err)
			if ctx.Err() != nil || isLocalFault(err) {
				return false, len(unresponsive), errs
			}
		}
		if asked = unresponsive; len(groups) == 0 || len(unresponsive) == 0 {
			break
		}
	}
	return false, len(asked), errs
}

// sourceGroup is a set of sources that report the same size and chunk hashes for a package.
type sourceGroup struct {
	PackageDescription
	sources []Source
}

// querySources asks all sources at once to describe a package. After the first positive answer it waits at most
// extraWait. It groups the sources by their answers, the largest group first, because honest sources agree. silent lists
// the sources that did not answer.
func (f *Fetcher) querySources(ctx context.Context, digest Digest, sources []Source, extraWait time.Duration) (groups []sourceGroup, silent []Source) {
	ctx, cancel := context.WithTimeout(ctx, f.cfg.Ask)
	defer cancel()
	enough := sync.OnceFunc(func() { time.AfterFunc(extraWait, cancel) })

	found, unresponsive := make([]*PackageDescription, len(sources)), make([]bool, len(sources))
	var asking sync.WaitGroup
	for i, src := range sources {
		asking.Go(func() {
			d, err := src.Describe(ctx, digest)
			if err == nil {
				err = d.check(f.cfg.Store.cfg.Limits.Package)
			}
			if err == nil {
				found[i] = &d
				enough()
			} else if !errors.Is(err, ErrAbsent) {
				unresponsive[i] = true
				f.cfg.Logger.Debug("ask for a package", "package", digest.Short(), "host", src.String(), "error", err)
			}
		})
	}
	asking.Wait()

	for i, d := range found {
		if unresponsive[i] {
			silent = append(silent, sources[i])
		}
		if d == nil {
			continue
		}
		at := slices.IndexFunc(groups, func(g sourceGroup) bool { return g.equal(d.Chunks) })
		if at < 0 {
			groups, at = append(groups, sourceGroup{PackageDescription: *d}), len(groups)
		}
		groups[at].sources = append(groups[at].sources, sources[i])
	}
	slices.SortStableFunc(groups, func(a, b sourceGroup) int { return cmp.Compare(len(b.sources), len(a.sources)) })
	return groups, silent
}
