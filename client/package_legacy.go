package client

import (
	"context"
	"slices"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/workload/artifact"
)

// keepLegacy replaces a local package by the form that the first release made of the same
// content, if an app still uses that form. A new digest would be a new version of the app,
// and would restart it.
func (b *packageSet) keepLegacy(ctx context.Context, in *intent.Intents) error {
	if len(b.local) == len(b.sources) {
		return nil
	}
	known, err := b.client.Packages(ctx)
	if err != nil {
		return nil // an agent that cannot be asked fails the request that follows
	}
	needed := func(l *artifact.Local) bool {
		return slices.ContainsFunc(known, func(a api.Artifact) bool { return a.Digest == string(l.Digest) && len(a.Apps) > 0 })
	}
	for i, l := range b.local {
		if needed(l) {
			continue
		}
		earlier, err := l.Earlier(ctx)
		if err != nil {
			return err
		}
		if earlier == nil {
			continue
		}
		if !needed(earlier) {
			earlier.Close() //nolint:errcheck // a temporary file
			continue
		}
		for j := range in.Apps {
			if run := &in.Apps[j].Run; run.Artifact == string(l.Digest) {
				run.Artifact = string(earlier.Digest)
			}
		}
		b.from[string(earlier.Digest)] = b.from[string(l.Digest)]
		b.local[i] = earlier
		l.Close() //nolint:errcheck // a temporary file
	}
	return nil
}
