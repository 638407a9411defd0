package client

import (
	"context"
	"net/url"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

// Stale offers reads that also work without a leader, using the state of the reachable hosts. The reads first wait for an
// election, unless too many voters are lost to elect a leader. Their answers may be out of date, so use them only for
// display. For decisions use the reads of Client, which only the leader answers.
//
// Create a new reader for each batch of reads, and use it from one goroutine. Once a read has found no leader, later reads
// through the same reader do not look for one.
type Stale struct {
	client *Client
	// Leaderless describes the last answer that came without a leader. It is nil if the leader gave all answers.
	Leaderless *api.Leaderless
}

// Stale returns a read-only API that works even if the mesh has no leader. Its results may be out of date.
func (c *Client) Stale() *Stale { return &Stale{client: c} }

func getStale[T any](ctx context.Context, s *Stale, path string, query url.Values) (T, error) {
	answer, head, err := getWithHeader[T](ctx, s.client, path, s.allowLeaderlessRead(query))
	if mark := wire.LeaderlessIn(head); mark != nil {
		s.Leaderless = mark
	}
	return answer, err
}

// allowLeaderlessRead adds the parameter that allows an answer without a leader.
func (s *Stale) allowLeaderlessRead(query url.Values) url.Values {
	if query.Set("stale", api.StaleAllowed); s.Leaderless != nil {
		query.Set("stale", api.StaleNow)
	}
	return query
}

// Apps returns the status of an app, or of all apps if app is empty, even when the mesh has no leader. The cursor is for
// Client.StatusAfter, and is empty if no leader has answered.
func (s *Stale) Apps(ctx context.Context, app string) (list []AppStatus, cursor string, err error) {
	list, head, err := s.client.fetchStatus(ctx, s.allowLeaderlessRead(queryOf("app", app)))
	if mark := wire.LeaderlessIn(head); mark != nil {
		s.Leaderless = mark
	}
	return list, head.Get(wire.HeaderCursor), err
}

// Hosts lists the hosts like Client.Hosts, but works even if the mesh has no leader. In that case the result lacks labels,
// claimed addresses and other hosts' warnings.
func (s *Stale) Hosts(ctx context.Context) ([]api.Host, error) {
	return getStale[[]api.Host](ctx, s, "/v1/hosts", url.Values{})
}

// Mesh is like Client.Mesh, but also answers when the mesh has no leader.
func (s *Stale) Mesh(ctx context.Context) (api.Mesh, error) {
	return getStale[api.Mesh](ctx, s, "/v1/mesh", url.Values{})
}

// Peers lists the Raft servers like Client.Peers, but also answers when the mesh has no leader.
func (s *Stale) Peers(ctx context.Context) ([]api.Peer, error) {
	return getStale[[]api.Peer](ctx, s, "/v1/peers", url.Values{})
}

// Declared returns declarations like Client.Declared, but also answers when the mesh has no leader. It fails if no reachable
// host has the state of the mesh.
func (s *Stale) Declared(ctx context.Context, which Selection) (intent.Intents, error) {
	return getStale[intent.Intents](ctx, s, "/v1/intents", which.toQuery())
}

// Snapshot returns the state of the mesh like Client.Snapshot, but also answers when the mesh has no leader. It fails if no
// reachable host has that state.
func (s *Stale) Snapshot(ctx context.Context) (api.Snapshot, error) {
	return getStale[api.Snapshot](ctx, s, "/v1/snapshot", url.Values{})
}
