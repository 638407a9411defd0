package client

import (
	"context"
	"io"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

// Version returns the agent's release and the names of its host and mesh. It works even before the agent has joined a mesh.
func (c *Client) Version(ctx context.Context) (api.Version, error) {
	return get[api.Version](ctx, c, "/v1/version", nil)
}

// Init creates a mesh with the agent's host as its first voter.
func (c *Client) Init(ctx context.Context, req api.InitRequest) (api.InitResponse, error) {
	return postOnce[api.InitResponse](ctx, c, "/v1/init", req)
}

// Join enrols the agent's host in a mesh.
func (c *Client) Join(ctx context.Context, req api.JoinRequest) (api.JoinResponse, error) {
	return postOnce[api.JoinResponse](ctx, c, "/v1/join", req)
}

// Leave drains the agent's host, which then leaves the mesh and forgets its identity.
func (c *Client) Leave(ctx context.Context) error {
	return errorOnly(postOnce[ignoredBody](ctx, c, "/v1/leave", nil))
}

// ForceLeave stops the copies of the agent's host, which then forgets its mesh. It needs no leader. The other hosts keep
// it in their list of hosts until RemoveHost is called.
func (c *Client) ForceLeave(ctx context.Context) error {
	return errorOnly(post[ignoredBody](ctx, c, "/v1/leave", queryOf("force", "true"), nil))
}

// Mesh returns the name, the leader, the voters and the settings of the mesh.
func (c *Client) Mesh(ctx context.Context) (api.Mesh, error) {
	return get[api.Mesh](ctx, c, "/v1/mesh", nil)
}

// SetMesh changes settings of the mesh.
func (c *Client) SetMesh(ctx context.Context, req api.MeshSettings) (api.MeshSet, error) {
	return postOnce[api.MeshSet](ctx, c, "/v1/mesh", req)
}

// Peers lists the Raft servers.
func (c *Client) Peers(ctx context.Context) ([]api.Peer, error) {
	return get[[]api.Peer](ctx, c, "/v1/peers", nil)
}

// NATS returns the NATS server URLs and the subjects on which the mesh publishes its events.
func (c *Client) NATS(ctx context.Context) (api.NATS, error) {
	return get[api.NATS](ctx, c, "/v1/nats", nil)
}

// Usage returns the CPU time and the memory use of all copies, by host.
func (c *Client) Usage(ctx context.Context) ([]api.HostUsage, error) {
	return get[[]api.HostUsage](ctx, c, "/v1/usage", nil)
}

// Snapshot returns the state of the mesh, without its keys.
func (c *Client) Snapshot(ctx context.Context) (api.Snapshot, error) {
	return get[api.Snapshot](ctx, c, "/v1/snapshot", nil)
}

// RestoreOptions are the options of Restore.
type RestoreOptions struct {
	Check   bool // only return the changes
	NewMesh bool // allow a snapshot of another mesh
}

// Restore restores the declarations of a snapshot file. It decrypts the secrets with the keys that the file has.
func (c *Client) Restore(ctx context.Context, snapshot io.Reader, o RestoreOptions) (api.ApplyResponse, error) {
	b, err := readSnapshot(snapshot)
	if err != nil {
		return api.ApplyResponse{}, err
	}
	return c.restore(ctx, wire.RestoreRequest{
		Restore: b.State.ToRestoreCommand(), SecretKeys: b.State.Trust().SecretKeys, Check: o.Check, NewMesh: o.NewMesh,
	})
}

func readSnapshot(file io.Reader) (state.Backup, error) {
	b, err := state.ReadBackup(file)
	if err != nil {
		return b, api.Invalid(err)
	}
	return b, nil
}

func (c *Client) restore(ctx context.Context, req wire.RestoreRequest) (api.ApplyResponse, error) {
	if req.Check {
		return post[api.ApplyResponse](ctx, c, "/v1/restore", nil, req)
	}
	return postOnce[api.ApplyResponse](ctx, c, "/v1/restore", req)
}
