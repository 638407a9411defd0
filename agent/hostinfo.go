package agent

import (
	"context"
	"os"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/internal/host/clones"
	"github.com/ganglion-mesh/ganglion/agent/internal/host/leaving"
	"github.com/ganglion-mesh/ganglion/internal/eventlog/natsserver"
	"github.com/ganglion-mesh/ganglion/internal/lib/diskwatch"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/wire/reach"
)

// hostInfo implements control.Host.
type hostInfo struct {
	self         *mesh.Self
	cfg          *Config
	store        *store
	prober       *mesh.PortProber
	driver       hostDriver
	decommission *leaving.Manager
	guard        *clones.CloneDetector
	diskMonitor  *diskwatch.DiskMonitor
	nats         *natsserver.Manager
	router       *mesh.Router
}

func (h *hostInfo) Version() api.Version {
	return api.Version{
		Version: h.cfg.Version, Host: h.self.Name, Mesh: h.self.MeshName(), Driver: h.driver.name, Pid: os.Getpid(),
		AutomaticStart: h.cfg.automaticStart(),
	}
}

func (h *hostInfo) Reach() reach.Result { return h.prober.Result() }

func (h *hostInfo) Leave(ctx context.Context) error { return h.decommission.Leave(ctx) }

func (h *hostInfo) ForceLeave(ctx context.Context) error { return h.decommission.ForceLeave(ctx) }

func (h *hostInfo) NoteDuplicate(cloneAddr string, resolved bool) {
	h.guard.NoteDuplicate(cloneAddr, resolved)
}

func (h *hostInfo) GivesWay() bool { return h.guard.GivesWay() }

func (h *hostInfo) NoLeader() error {
	if why := h.diskMonitor.WhyUnwritable(); why != "" {
		return api.Errorf(api.CodeNoLeader,
			"find leader of mesh %s: none was elected within %s; on this host: %s. Nothing was changed; ganglion status, stop, start and logs work with --local",
			h.self.MeshName(), mesh.LeaderTimeout, describeDiskFault(why, h.store.dir))
	}
	if err := h.self.Identity.CheckValidity(h.self.Identity.ExpiryCheckTime()); err != nil {
		return api.Errorf(api.CodeNoLeader, "find leader of mesh %s: %v", h.self.MeshName(), err)
	}
	if h.router.QuorumGone() {
		return h.router.Quorum().Refusal()
	}
	return api.Errorf(api.CodeNoLeader, "find leader of mesh %s: none was elected within %s: too few voters are reachable from %s; "+
		"nothing was changed, try again (ganglion peers, ganglion hosts)", h.self.MeshName(), mesh.LeaderTimeout, h.self.Name)
}
