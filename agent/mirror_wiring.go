package agent

import (
	"context"
	"fmt"
	"io"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/backups"
	"github.com/ganglion-mesh/ganglion/agent/data"
	"github.com/ganglion-mesh/ganglion/agent/mirrors"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/workload"
	"github.com/ganglion-mesh/ganglion/workload/restic"
)

// secretPatience is for how long a backup waits for the voters to send the secrets of its target.
const secretPatience = 30 * time.Second

// openData builds the keepers of the copies' data and of the mirrors.
func (m *member) openData() (err error) {
	locator := &dataLocator{self: m.self, pool: m.pool, links: m.links}
	cfg := m.dataConfig(locator)
	cfg.Mirrors = mirrors.Config{
		Mesh: m.self.MeshName(), Home: locator.mirrorHome, Repository: m.repository,
		Pause: func(ctx context.Context, id workload.CopyID, limit time.Duration) (workload.Pause, error) {
			return m.copies.Pause(ctx, id, limit)
		},
		Ready: func(id workload.CopyID) bool { return m.copies.Ready(id) },
		Dump: func(ctx context.Context, id workload.CopyID, argv []string, w io.Writer) error {
			return m.copies.Dump(ctx, id, argv, w)
		},
	}
	if m.data, err = data.New(cfg); err == nil {
		m.mirrors = m.data.Mirrors
	}
	return err
}

// repository returns the repository of a target, once this host has its secrets.
func (m *member) repository(ctx context.Context, o topology.TargetOrder) (restic.Repository, error) {
	ctx, cancel := context.WithTimeout(ctx, secretPatience)
	defer cancel()
	return backups.Repository(o, func(name string, version int) ([]byte, error) {
		for {
			changed := m.secrets.cache.Changed()
			if value, err := m.secrets.cache.Get(name, version); value != nil || err != nil {
				return value, err
			}
			select {
			case <-changed:
			case <-ctx.Done():
				return nil, fmt.Errorf("no voter has sent secret %s to host %s", name, m.self.Name)
			}
		}
	}, m.store.path(dirRestic))
}
