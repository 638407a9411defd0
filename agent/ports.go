package agent

import (
	"fmt"
	"net"
	"net/netip"
	"os"
	"strconv"

	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/trust"
)

// openPorts opens the mesh port and the gossip port, and chooses the NATS ports.
func (m *meshMember) openPorts(opened *closers) error {
	if m.cfg.addressMayChange {
		if err := durable.ReadOrQuarantine(m.store.path(fileNetwork), fileFormat, &m.subnet, m.log,
			"the agent chooses among all addresses of this host; set advertise if other hosts do not reach it"); err != nil {
			return err
		}
	}
	m.self.SetIP(m.cfg.findAdvertiseIP(m.subnet))
	if err := m.loadKnownAddress(); err != nil {
		return err
	}

	m.ports = m.cfg.Ports
	saved := Ports{}
	if err := durable.ReadOrQuarantine(m.store.path(filePorts), fileFormat, &saved, m.log,
		"ports that are not configured are chosen anew, and the other hosts learn them by gossip"); err != nil {
		return err
	}
	m.ports.fillFromSaved(saved)

	l, err := m.cfg.network().Listen(net.JoinHostPort(m.cfg.Bind, strconv.Itoa(m.ports.Mesh)))
	if err != nil {
		return fmt.Errorf("open mesh port: %w; stop what uses it, or set ports", err)
	}
	opened.add(l.Close)
	if tcpAddr, ok := l.Addr().(*net.TCPAddr); ok {
		m.ports.Mesh = tcpAddr.Port
	}
	m.mux, err = trust.NewMux(trust.MuxConfig{
		Listener: l, TLS: m.self.Identity.ServerTLS(trust.ALPNRaft, trust.ALPNH2, trust.ALPNNATS, trust.ALPNKeys, trust.ALPNJoin),
		Logger: m.log, Slowdown: m.load.SlowdownFactor,
	})
	if err != nil {
		return err
	}
	m.self.Port, m.connections = m.ports.Mesh, mesh.NewHostConnections(m.self.Identity, m.cfg.meshDialer(m.ports.Mesh))
	m.connections.Slowdown = m.load.SlowdownFactor

	tags := map[string]string{mesh.TagHostID: m.self.ID(), mesh.TagMesh: m.self.Addr(), mesh.TagTried: "1"}
	tags[mesh.TagLevel] = strconv.Itoa(int(m.cfg.seams().Release().Level))
	tags[mesh.TagArch] = m.cfg.seams().Architecture()
	if m.cfg.Version != "" {
		// truncated, because all gossip tags together must fit in 512 bytes
		tags[mesh.TagVersion] = clip.Prefix(m.cfg.Version, 48)
	}
	if m.self.Worker() {
		tags[mesh.TagWorker] = "1"
	}
	if m.metricsServer != nil {
		tags[mesh.TagHTTP] = m.metricsServer.listener.Addr().String()
	}
	m.tags = mesh.NewTags(tags)

	if err := os.MkdirAll(m.store.path(dirSerf), 0o700); err != nil {
		return fmt.Errorf("open gossip port: %w", err)
	}
	var seeds []string
	if err := durable.ReadOrQuarantine(m.store.path(filePeers), fileFormat, &seeds, m.log,
		"the mesh is found through the hosts met since, and through seeds"); err != nil {
		return err
	}
	gossipKeys := m.self.Identity.GossipKeys()
	if m.ring, err = gossip.NewKeyring(gossipKeys.Primary, gossipKeys.Other); err != nil {
		return fmt.Errorf("open gossip port: %w", err)
	}
	m.invite = make(chan netip.AddrPort, 1)
	m.pool, err = gossip.New(gossip.Config{
		Name: m.self.Name, MeshID: m.self.MeshID(), Bind: m.cfg.Bind, Port: m.ports.Gossip, Advertise: m.self.IP(),
		Keyring: m.ring, Tags: m.tags.Snapshot(), Dir: m.store.path(dirSerf), Seeds: append(seeds, m.cfg.gossipSeeds()...),
		Moved: m.self.FormerIP() != "", Invitations: m.invite, Transport: m.cfg.seams().Gossip, Slowdown: m.load.SlowdownFactor, Logger: m.log,
	})
	if err != nil {
		return fmt.Errorf("open gossip port: %w", err)
	}
	opened.add(m.pool.Close)
	_, m.ports.Gossip = m.pool.LocalAddr()

	if m.ports.NATS == 0 || m.ports.NATSCluster == 0 {
		if err := m.ports.pickFreeNATSPorts(m.cfg.Bind); err != nil {
			return err
		}
	}

	if m.ports == saved {
		return nil // skip the write, so that the agent also starts on a full disk
	}
	return m.store.save(filePorts, m.ports)
}

// fillFromSaved fills unconfigured ports with those chosen earlier.
func (p *Ports) fillFromSaved(kept Ports) {
	for _, f := range []struct{ port, kept *int }{
		{&p.Gossip, &kept.Gossip}, {&p.Mesh, &kept.Mesh}, {&p.NATS, &kept.NATS}, {&p.NATSCluster, &kept.NATSCluster},
	} {
		if *f.port == 0 {
			*f.port = *f.kept
		}
	}
}

// pickFreeNATSPorts chooses free ports for the embedded NATS server, which starts later.
func (p *Ports) pickFreeNATSPorts(bind string) error {
	for _, port := range []*int{&p.NATS, &p.NATSCluster} {
		if *port != 0 {
			continue
		}
		l, err := net.Listen("tcp", net.JoinHostPort(bind, "0"))
		if err != nil {
			return fmt.Errorf("find a free port for NATS: %w", err)
		}
		*port = l.Addr().(*net.TCPAddr).Port
		defer l.Close() // keep listening until both ports are chosen, so that they differ
	}
	return nil
}
