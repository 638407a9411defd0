package link

import (
	"fmt"
	"net"
	"net/netip"

	"github.com/vishvananda/netlink"
	"golang.zx2c4.com/wireguard/wgctrl"
	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"

	"github.com/ganglion-mesh/ganglion/internal/network/rtnl"
	"github.com/ganglion-mesh/ganglion/internal/workload/netns"
)

// Key is a private WireGuard key. Any 32 random bytes are one.
type Key [wgtypes.KeyLen]byte

// Public returns the public key in base64.
func (k Key) Public() string { return wgtypes.Key(k).PublicKey().String() }

// HasWireGuard reports whether the kernel has WireGuard. The check makes the kernel load the module, and needs no privilege.
func HasWireGuard() bool {
	_, err := netlink.GenlFamilyGet("wireguard")
	return err == nil
}

// setWireGuard sets the key, the port and the peers of gln-mesh.
func setWireGuard(c Config) error {
	client, err := wgctrl.New()
	if err != nil {
		return err
	}
	defer client.Close()
	dev, err := client.Device(netns.MeshLink)
	if err != nil {
		return fmt.Errorf("read its peers: %w", err)
	}
	change := wireGuardChange(dev, c)
	if change.PrivateKey == nil && change.ListenPort == nil && change.Peers == nil {
		return nil
	}
	return client.ConfigureDevice(netns.MeshLink, change)
}

// wireGuardChange returns the changes that make dev match c. Unchanged peers are left out, so they keep their sessions.
func wireGuardChange(dev *wgtypes.Device, c Config) (change wgtypes.Config) {
	// Keep the old key, which the other hosts know, until the names table has the new one.
	if currentKey := dev.PublicKey.String(); currentKey != c.Key.Public() && currentKey != c.self().Key {
		change.PrivateKey = new(wgtypes.Key(c.Key))
	}
	if dev.ListenPort != c.Network.Port {
		change.ListenPort = &c.Network.Port
	}

	others := map[wgtypes.Key]wgtypes.Peer{}
	for _, p := range dev.Peers {
		others[p.PublicKey] = p
	}
	for _, p := range c.peers() {
		key, err := wgtypes.ParseKey(p.Key)
		if err != nil {
			continue
		}
		endpoint := net.UDPAddrFromAddrPort(netip.AddrPortFrom(p.Addr, uint16(c.Network.Port)))
		old := others[key]
		delete(others, key)
		if old.Endpoint.String() != endpoint.String() || len(old.AllowedIPs) != 1 || rtnl.Prefix(&old.AllowedIPs[0]) != p.Block {
			change.Peers = append(change.Peers, wgtypes.PeerConfig{
				PublicKey: key, Endpoint: endpoint, ReplaceAllowedIPs: true, AllowedIPs: []net.IPNet{*rtnl.IPNet(p.Block)},
			})
		}
	}

	for key := range others {
		change.Peers = append(change.Peers, wgtypes.PeerConfig{PublicKey: key, Remove: true})
	}
	return change
}
