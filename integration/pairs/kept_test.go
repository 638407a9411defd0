package pairs

import (
	"context"
	"io/fs"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/integration/pairs/ledger"
)

var keptOperations = []step{
	{4, nil, func(h *history, on subject) {
		if list := h.kept(on.copy); len(list) > 0 {
			h.restoreKept(on.copy, pick(on.rng, list).ID)
		}
	}},
	{1, []string{"DELETE /v1/kept/{id}"}, func(h *history, on subject) {
		if list := h.kept(on.copy); len(list) > 0 {
			h.clearKept(pick(on.rng, list))
		}
	}},
}

// kept returns what volume list shows as kept data of a copy.
func (h *history) kept(copy string) (list []topology.KeptData) {
	h.at(h.entry(), 10*time.Second, func(ctx context.Context, c *client.Client) (err error) {
		list, err = c.Kept(ctx)
		return err
	})
	return slices.DeleteFunc(list, func(k topology.KeptData) bool { return k.Copy.String() != copy })
}

// listed reports whether volume list shows the directory of a copy on a host.
func (h *history) listed(host, copy string) bool {
	return slices.ContainsFunc(h.kept(copy), func(k topology.KeptData) bool { return k.Host == host && k.Until.IsZero() })
}

func (h *history) restoreKept(copy, id string) error {
	return errOf(h.recover(copy, api.RecoverRequest{Kept: id}))
}

func (h *history) clearKept(k topology.KeptData) {
	h.checkKept()
	defer h.excuseErased()
	paths := h.ledgersOfKept(k)
	err := h.do(request{
		line: "volume clear " + k.Copy.String() + " " + k.ID + " --yes", route: "DELETE /v1/kept/" + k.ID,
		send: func(ctx context.Context, c *client.Client) (waitFunc, error) { return nil, c.DeleteKept(ctx, k.ID) },
		isSo: func(s success) { h.checkErased(s, paths) },
	}).err
	if api.CodeOf(err) != api.CodeUnknown {
		return
	}

	// The request may still arrive when a partition ends.
	for _, path := range paths {
		for _, n := range readLedger(path) {
			h.erased[n] = true
		}
	}
}

// ledgersOfKept returns the paths of the ledgers in kept data. It finds that directory by the time of its last write.
func (h *history) ledgersOfKept(k topology.KeptData) (paths []string) {
	ofCopy := regexp.MustCompile(strings.ReplaceAll(k.Copy.String(), "/", "[./]"))
	filepath.Walk(h.world.dataDir(k.Host), func(path string, info fs.FileInfo, err error) error {
		dir, _, inVolume := strings.Cut(path, "/volumes/")
		if err == nil && inVolume && ofCopy.MatchString(dir) && strings.Contains(dir, "/mirrors/") == k.Mirror && info.ModTime().Equal(k.Written) {
			paths, _ = filepath.Glob(filepath.Join(dir, "volumes", "*", "*"+ledger.Suffix))
			return fs.SkipAll
		}
		return nil
	})
	return paths
}

func warnsOfTwoWriters(r api.RecoverResponse) bool {
	return strings.Contains(strings.Join(r.Warnings, ""), "two writers")
}
