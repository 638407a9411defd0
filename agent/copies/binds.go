package copies

import (
	"context"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/workload"
)

// collectBinds returns the binds of the order, whose sources then exist. It runs before each start.
// Checks and commands beside the copy get the binds of its running instance.
func (r *runner) collectBinds(ctx context.Context, fast bool) ([]workload.Bind, error) {
	var all []workload.Bind
	for _, collect := range []func(ctx context.Context, fast bool) ([]workload.Bind, error){r.volumeBinds, r.mountBinds, r.fileBinds} {
		binds, err := collect(ctx, fast)
		if err != nil {
			return nil, err
		}
		all = append(all, binds...)
	}
	slices.SortFunc(all, func(a, b workload.Bind) int { return strings.Compare(a.Path, b.Path) })
	return all, nil
}
