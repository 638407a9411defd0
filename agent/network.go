package agent

import (
	"context"
	"log/slog"
	"net"
	"net/url"
	"path/filepath"
	"strconv"

	"github.com/ganglion-mesh/ganglion/internal/copies"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/network"
	"github.com/ganglion-mesh/ganglion/internal/network/firewall"
	"github.com/ganglion-mesh/ganglion/internal/network/forward"
	"github.com/ganglion-mesh/ganglion/internal/wire/names"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
	"github.com/ganglion-mesh/ganglion/internal/workload/netns"
)

// networkParts are the parts that provide the service addresses and the names of apps on this host.
type networkParts struct {
	*network.Manager
	names     *network.NamesTableCache
	directory *network.ServiceDirectory
}

// open loads the names table. The leader, the ingress and the copies need it before the manager can be built.
func (n *networkParts) open(m *meshMember) (err error) {
	n.directory = network.NewServiceDirectory()
	n.names, err = network.OpenNamesTableCache(m.store.path(fileNames), m.log)
	return err
}

func (n *networkParts) build(m *meshMember) {
	n.Manager = network.New(network.Config{
		Host: m.cfg.serviceAddressSettings(), Mesh: m.membership(), Assignments: m.assignments, Copies: m.copies.Manager,
		Replica: n.names, Fetch: m.fetchNamesTableUpdate, Directory: n.directory, Dialer: m.cfg.network(), SetNeighbours: m.driver.setNeighbours,
		Notes: m.warnings, SparePort: m.cfg.PortRange[1], ReportNow: m.reportNow, Logger: m.log,
	})
}

func (n *networkParts) services() []service { return []service{{"service addresses", n.Run}} }

func (n *networkParts) addToReport(rep *peerapi.Report, running []copies.CopyReport) {
	rep.Services = n.Report(running, rep.SliceIndex)
}

// serviceAddressSettings returns the settings for this host's service addresses.
func (c *Config) serviceAddressSettings() network.HostSettings {
	h := network.HostSettings{
		Dir: c.DataDir, Mode: c.Services, Loopback: net.ParseIP(c.Bind).IsLoopback(),
		DNS: c.DNS != "off", HostsFile: filepath.Join("/", c.HostRoot, "etc/hosts"), Forwarder: c.helpers.command(forward.Command),
		Firewall: firewall.Host{Dir: c.DataDir, Root: c.HostRoot, Forbidden: c.Firewall == "off"},
	}
	if c.seams().Network != nil {
		h.Mode = network.ModeSimulated
	}
	return h
}

// copyNetworksConfig returns the settings for the networks of this host's copies.
func (c *Config) copyNetworksConfig(log *slog.Logger) netns.Config {
	return netns.Config{
		Dir: netns.NamespaceMountDir(c.DataDir, c.Socket == defaultSocket), ForPID1: isPID1Systemd(),
		Simulated: c.seams().Network != nil || c.seams().Driver != nil, Logger: log,
	}
}

// fetchNamesTableUpdate waits for changes of the names table. A voter forwards the request if this host
// cannot reach the leader.
func (m *meshMember) fetchNamesTableUpdate(ctx context.Context, cursor names.Cursor) (u names.Update, err error) {
	if m.leader.Leading() {
		return m.leader.Names().After(ctx, names.ChangesRequest{At: cursor, Patch: true}, mesh.AssignmentsWait)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer m.raft.OnLeaderChange(cancel)()
	q := url.Values{"journal": {cursor.Journal}, "version": {strconv.FormatUint(cursor.Version, 10)}, "patch": {"true"}}
	err = m.router.Read(ctx, "/v1/names", q, &u)
	return u, err
}
