package secrets

import (
	"context"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
)

// FetchValues implements CacheConfig.Fetch. It asks this host's own vault, then the voters in turn
// until one has all values. A voter that trails the leader may not know them yet.
func (v *Vault) FetchValues(ctx context.Context, wanted []state.SecretRef) ([]peerapi.SecretValue, error) {
	m := v.cfg.Mesh
	best, err := v.Values(ctx, m.Self.Name, wanted)
	if len(best) == len(wanted) {
		return best, err
	}
	err = m.Router.TryEachVoter(ctx, m.Pace.ScaleByLoad(2*askTimeout), func(ctx context.Context, addr string) (bool, error) {
		var got []peerapi.SecretValue
		err := m.Links.Client(addr).Post(ctx, "/v1/secret-values", nil, peerapi.SecretValuesRequest{Host: m.Self.Name, Wanted: wanted}, &got)
		if err == nil && len(got) > len(best) {
			best = got
		}
		return len(best) == len(wanted), err
	})
	return best, err
}
