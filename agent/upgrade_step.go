package agent

import (
	"context"
	"errors"
	"fmt"
	"os"
	"runtime"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/upgrade"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/pause"
	"github.com/ganglion-mesh/ganglion/workload/artifact"
)

// upgradePoll is how often an agent looks for the package, or for the outcome of its upgrade.
const upgradePoll = 250 * time.Millisecond

// upgrader carries out the order of an upgrade through package upgrade. One upgrade spans up to
// three agents: the earlier one, the new one, and the earlier one again. Each gets the order, and
// waits for the same record.
type upgrader struct {
	host   upgrade.Host
	format string // of the installed package; empty: none
	cfg    *Config
	cache  *packageCache
}

func newUpgrader(m *member) *upgrader {
	u := &upgrader{host: upgrade.Host{Dir: m.store.path(dirUpgrade), Root: m.cfg.HostRoot}, cfg: m.cfg, cache: m.cache}
	if m.cfg.Seams.Upgrade == nil && m.cfg.AllowUpgrade && os.Geteuid() == 0 && isPID1Systemd() {
		u.format = upgrade.Installed()
	}
	return u
}

func (u *upgrader) step() hostStep {
	switch {
	case u.cfg.Seams.Upgrade != nil:
		return hostStep{do: u.cfg.Seams.Upgrade}
	case u.format == "":
		return hostStep{refusal: "an upgrade needs systemd, and an agent that was installed from the deb or the rpm; replace the program by hand"}
	}
	return hostStep{do: u.do}
}

// record returns the record of an order, if its upgrade has begun here.
func (u *upgrader) record(order *topology.MaintenanceOrder) (upgrade.Record, bool) {
	if order == nil || order.Step != topology.StepUpgrade {
		return upgrade.Record{}, false
	}
	r, err := u.host.Last()
	return r, err == nil && r.ID == order.ID && r.To == order.Version
}

// version returns the version that this host counts as. The new version counts only once the
// guard has accepted its agent, so the leader does not go on while the host may still go back.
func (u *upgrader) version(order *topology.MaintenanceOrder) string {
	switch r, ok := u.record(order); {
	case !ok:
		return u.cfg.Version
	case r.Phase == upgrade.Done:
		return r.To
	default:
		return r.From
	}
}

// do returns when the upgrade has an outcome, unless it ends this agent first.
func (u *upgrader) do(ctx context.Context, order topology.MaintenanceOrder) (err error) {
	switch r, ok := u.record(&order); {
	case !ok:
		err = u.begin(ctx, order)
	case r.Phase == upgrade.Prepared:
		err = u.host.Resume(ctx)
	}
	for ; err == nil && ctx.Err() == nil; pause.For(ctx, upgradePoll) {
		switch r, ok := u.record(&order); {
		case !ok:
			return errors.New("the record of the upgrade cannot be read: see journalctl -u ganglion.upgrade")
		case r.Phase == upgrade.Failed:
			return errors.New(r.Reason)
		case r.Phase == upgrade.Done:
			return nil
		}
	}
	return err
}

func (u *upgrader) begin(ctx context.Context, order topology.MaintenanceOrder) error {
	p, ok := topology.PackageFor(order.Packages, u.format, runtime.GOARCH)
	if !ok {
		return fmt.Errorf("no package is the %s for %s", u.format, runtime.GOARCH)
	}
	digest, err := artifact.ParseDigest(p.Digest)
	if err != nil {
		return err
	}
	for st := u.cache.packages.Fetch(digest, ""); !st.Ready; st = u.cache.packages.Fetch(digest, "") {
		if now := u.cache.assignments.Current().Maintenance; st.Failed || now == nil || now.ID != order.ID || !pause.For(ctx, upgradePoll) {
			return errors.New("fetch the package: " + st.Why)
		}
	}
	file, err := u.cache.artifacts.Open(digest)
	if err != nil {
		return err
	}
	defer file.Close()
	return u.host.Begin(ctx, upgrade.Request{
		ID: order.ID, From: u.cfg.Version, To: order.Version, Format: u.format, Package: file, Digest: p.Digest, Self: "/proc/self/exe", Socket: u.cfg.Socket,
	})
}
