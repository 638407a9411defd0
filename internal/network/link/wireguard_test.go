package link

import (
	"net"
	"net/netip"
	"testing"

	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/internal/network/rtnl"
	"github.com/ganglion-mesh/ganglion/internal/wire/names"
)

func TestWireGuardUpdateForChangedKeysAndPeers(t *testing.T) {
	public := func(k Key) wgtypes.Key { return wgtypes.Key(k).PublicKey() }
	old, next, peer, removed := Key{1: 1}, Key{1: 2}, Key{1: 3}, Key{1: 4}
	h2 := names.Peer{Block: netip.MustParsePrefix("10.198.1.0/24"), Addr: netip.MustParseAddr("192.0.2.2"), Key: peer.Public()}
	c := Config{Host: "h1", Key: next, Network: &names.Network{Link: state.LinkWireGuard, Port: 7949, Hosts: map[string]names.Peer{
		"h1": {Key: old.Public()}, "h2": h2, "without a key": {Addr: netip.MustParseAddr("192.0.2.3")},
	}}}
	dev := &wgtypes.Device{PublicKey: public(old), ListenPort: 7949, Peers: []wgtypes.Peer{
		{PublicKey: public(peer), Endpoint: &net.UDPAddr{IP: net.ParseIP("192.0.2.2"), Port: 7949}, AllowedIPs: []net.IPNet{*rtnl.IPNet(h2.Block)}},
		{PublicKey: public(removed)},
	}}
	got := wireGuardChange(dev, c)
	if got.PrivateKey != nil || got.ListenPort != nil || len(got.Peers) != 1 || !got.Peers[0].Remove || got.Peers[0].PublicKey != public(removed) {
		t.Errorf("while the others know the old key: got %+v, want only the removal of a peer", got)
	}
	c.Network.Hosts["h1"] = names.Peer{Key: next.Public()}
	if got := wireGuardChange(dev, c); got.PrivateKey == nil || Key(*got.PrivateKey) != next {
		t.Error("the link keeps the old key after the others have learnt the new one")
	}
}
