package maintenance

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/internal/host/upgrade"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/packages"
	"github.com/ganglion-mesh/ganglion/internal/packages/artifact"
)

// upgradePoll is how often an agent checks whether the release package has arrived, or its upgrade has an outcome.
const upgradePoll = 250 * time.Millisecond

// UpgraderConfig configures an Upgrader.
type UpgraderConfig struct {
	Host        upgrade.Host
	Format      string // deb or rpm, as ganglion was installed; empty if neither
	Version     string // version of the running agent
	Socket      string // the agent's local socket
	Assignments mesh.Assignments
	Packages    *packages.Manager // fetches the release package
	Artifacts   *artifact.Store   // holds the fetched package
}

// Upgrader upgrades ganglion on this host at the leader's request. An upgrade restarts the agent, and a rollback restarts it
// again, so the progress is kept in a record on disk. Each restarted agent receives the same request and waits for that
// record to show the outcome.
type Upgrader struct {
	cfg UpgraderConfig
}

// NewUpgrader returns an Upgrader.
func NewUpgrader(cfg UpgraderConfig) *Upgrader { return &Upgrader{cfg: cfg} }

// upgradeRecordFor returns the stored progress of the requested upgrade. It returns false if that upgrade has not begun on
// this host.
func (u *Upgrader) upgradeRecordFor(order *state.MaintenanceOrder) (upgrade.Record, bool) {
	if order == nil || order.Step != topology.StepUpgrade {
		return upgrade.Record{}, false
	}
	r, err := u.cfg.Host.LastUpgrade()
	return r, err == nil && r.ID == order.ID && r.To == order.Version
}

// reportedVersion returns the version that this host reports during a maintenance. The new version counts only once the upgrade
// guard has accepted the new agent, so that the leader does not proceed while the host may still roll back.
func (u *Upgrader) reportedVersion(order *state.MaintenanceOrder) string {
	switch r, ok := u.upgradeRecordFor(order); {
	case !ok:
		return u.cfg.Version
	case r.Phase == upgrade.Done:
		return r.To
	default:
		return r.From
	}
}

// Upgrade begins or resumes the upgrade, and waits for its outcome. The upgrade may end this agent first.
func (u *Upgrader) Upgrade(ctx context.Context, order state.MaintenanceOrder) (err error) {
	switch r, ok := u.upgradeRecordFor(&order); {
	case !ok:
		err = u.begin(ctx, order)
	case r.Phase == upgrade.Prepared:
		err = u.cfg.Host.ResumeUpgrade(ctx)
	}
	for ; err == nil && ctx.Err() == nil; sleep.For(ctx, upgradePoll) {
		switch r, ok := u.upgradeRecordFor(&order); {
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

func (u *Upgrader) begin(ctx context.Context, order state.MaintenanceOrder) error {
	p, ok := state.PackageFor(order.Packages, u.cfg.Format, runtime.GOARCH)
	if !ok {
		return fmt.Errorf("no package is the %s for %s", u.cfg.Format, runtime.GOARCH)
	}
	digest, err := artifact.ParseDigest(p.Digest)
	if err != nil {
		return err
	}

	for st := u.cfg.Packages.Fetch(digest, ""); !st.Ready; st = u.cfg.Packages.Fetch(digest, "") {
		if now := u.cfg.Assignments.Current().Maintenance; st.Failed || now == nil || now.ID != order.ID || !sleep.For(ctx, upgradePoll) {
			return errors.New("fetch the package: " + st.Why)
		}
	}

	file, err := u.cfg.Artifacts.Open(digest)
	if err != nil {
		return err
	}
	defer file.Close()
	return u.cfg.Host.BeginUpgrade(ctx, upgrade.Request{
		ID: order.ID, From: u.cfg.Version, To: order.Version, Format: u.cfg.Format, Package: file, Digest: p.Digest, Self: "/proc/self/exe", Socket: u.cfg.Socket,
	})
}
