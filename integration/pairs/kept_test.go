package pairs

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

var keptOperations = []step{
	{4, nil, func(h *history, on subject) {
		if list := h.kept(on.copy); len(list) > 0 {
			h.restoreKept(on.copy, pick(on.rng, list).ID)
		}
	}},
	{1, []string{"DELETE /v1/kept/{id}"}, func(h *history, on subject) {
		if list := h.kept(on.copy); len(list) > 0 {
			h.clearKept(pick(on.rng, list).ID)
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

func (h *history) clearKept(id string) error {
	h.checkKept()
	defer h.excuseErased()
	return h.command("volume clear "+id, func(ctx context.Context, c *client.Client) error { return c.DeleteKept(ctx, id) })
}

func warnsOfTwoWriters(r api.RecoverResponse) bool {
	return strings.Contains(strings.Join(r.Warnings, ""), "two writers")
}
