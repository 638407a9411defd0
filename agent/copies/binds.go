package copies

import (
	"context"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/workload"
)

// collectBindMounts returns all bind mounts of the order, and makes sure that their sources exist. It runs before each start.
// Checks and attached commands get the mounts of the running instance instead.
func (r *runner) collectBindMounts(ctx context.Context, fastRestart bool) ([]workload.Bind, error) {
	var all []workload.Bind
	for _, collect := range []func(ctx context.Context, fastRestart bool) ([]workload.Bind, error){r.volumeBinds, r.hostPathBinds, r.prepareFileBindMounts, r.hostImageBinds} {
		binds, err := collect(ctx, fastRestart)
		if err != nil {
			return nil, err
		}
		all = append(all, binds...)
	}
	slices.SortFunc(all, func(a, b workload.Bind) int { return strings.Compare(a.Path, b.Path) })
	return all, nil
}
