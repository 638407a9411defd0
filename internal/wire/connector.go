package wire

import (
	"context"

	"github.com/ganglion-mesh/ganglion/internal/lib/hidden"
)

// Connector returns the connection of a client.Client, and opens it at the first call.
type Connector func() (*Client, error)

// Of returns the connection of a *client.Client, for the requests that package client does not offer to users.
func Of(mesh hidden.Holder[Connector]) (*Client, error) { return (*hidden.In(mesh))() }

// SnapshotKeys returns the keys of the mesh, through a *client.Client. Only a voter has them.
func SnapshotKeys(ctx context.Context, mesh hidden.Holder[Connector]) (keys Keys, _ error) {
	agent, err := Of(mesh)
	if err != nil {
		return keys, err
	}
	err = agent.Get(ctx, "/v1/snapshot/keys", nil, &keys)
	return keys, err
}
