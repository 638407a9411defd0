package client

import (
	"context"
	"slices"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/packages/artifact"
)

// keepLegacyFormat repacks a local package in the format of the first release, if an app in the mesh still uses the same
// content in that format. Otherwise the new digest would be a new version of the app, and would restart it.
func (ps *packageSet) keepLegacyFormat(ctx context.Context, intents *intent.Intents) error {
	if len(ps.local) == len(ps.sources) {
		return nil
	}
	known, err := ps.client.Packages(ctx)
	if err != nil {
		return nil // ignore the error: if the agent is unreachable, the next request fails too
	}

	needed := func(l *artifact.LocalPackage) bool {
		return slices.ContainsFunc(known, func(a api.Artifact) bool { return a.Digest == string(l.Digest) && len(a.Apps) > 0 })
	}
	for i, l := range ps.local {
		if needed(l) {
			continue
		}
		earlier, err := l.RepackInLegacyFormat(ctx)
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

		for j := range intents.Apps {
			if run := &intents.Apps[j].Run; run.Artifact == string(l.Digest) {
				run.Artifact = string(earlier.Digest)
			}
		}
		ps.pathByDigest[string(earlier.Digest)] = ps.pathByDigest[string(l.Digest)]
		ps.local[i] = earlier
		l.Close() //nolint:errcheck // a temporary file
	}
	return nil
}
