package copies

import (
	"context"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// collectBindMounts returns all bind mounts that the copy needs, and makes sure that their sources exist. It runs before
// each start. Health checks and exec commands reuse the mounts of the running process instead.
func (r *runner) collectBindMounts(ctx context.Context, fastRestart bool) ([]workload.Bind, error) {
	var all []workload.Bind
	for _, collect := range []func(ctx context.Context, fastRestart bool) ([]workload.Bind, error){
		r.volumeBinds, r.hostPathBinds, r.prepareFileBindMounts, r.proofHostMounts,
	} {
		binds, err := collect(ctx, fastRestart)
		if err != nil {
			return nil, err
		}
		all = append(all, binds...)
	}
	slices.SortFunc(all, func(a, b workload.Bind) int { return strings.Compare(a.Path, b.Path) })
	return all, nil
}
