package agent

import (
	"context"
	"errors"
	"os"

	"github.com/ganglion-mesh/ganglion/agent/internal/reflexer"
	"github.com/ganglion-mesh/ganglion/internal/network"
	"github.com/ganglion-mesh/ganglion/internal/workload/netns"
)

// ReleaseUnits undoes the agent's changes to the host when ganglion is uninstalled. It lifts the resource limits that
// self-healing rules have put on systemd units. It also removes the service addresses, their DNS names and the networks of
// copies. It fails while an agent uses the data directory.
func ReleaseUnits(ctx context.Context, cfg Config) error {
	if err := cfg.validate(); err != nil {
		return err
	}
	if _, err := os.Stat(cfg.DataDir); errors.Is(err, os.ErrNotExist) {
		return nil
	}
	st, err := openStore(cfg.DataDir)
	if err != nil {
		return err
	}
	boot, _ := cfg.bootClock()()
	return errors.Join(reflexer.UnthrottleSystemdUnits(ctx, cfg.DataDir, boot),
		netns.Remove(cfg.copyNetworksConfig(nil)), network.RemoveNetworkSetup(cfg.serviceAddressSettings()), st.close())
}
