package agent

import (
	"context"
	"errors"
	"os"

	"github.com/ganglion-mesh/ganglion/agent/reflexer"
	"github.com/ganglion-mesh/ganglion/agent/services"
	"github.com/ganglion-mesh/ganglion/workload/netns"
)

// ReleaseUnits ends all throttles that reflexes have put on this host's systemd units. It also removes the service
// addresses, their names and the networks of copies. Uninstalling the ganglion package calls it, since no agent would
// clean up later. It fails while an agent uses the data directory.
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
	return errors.Join(reflexer.ReleaseUnits(ctx, cfg.DataDir, boot), netns.Remove(cfg.copyNetworksConfig(nil)), services.Remove(cfg.serviceAddressSettings()), st.close())
}
