package integration

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"io"
	"log"
	"math/rand/v2"
	"net"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-msgpack/v2/codec"
	"github.com/hashicorp/memberlist"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/gossip"
	pacing "github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/trust"
)

const (
	crowdFirstPort = 10000
	crowdGroup     = 50 // light hosts that know each other
)

// crowdGossip is the gossip of a crowd. Each light host runs memberlist and answers probes, but
// knows only its group, because thousands of whole member lists do not fit one machine. One hub
// knows all hosts. It sends each real agent the probes and exchanges that a whole mesh would.
type crowdGossip struct {
	addr    string
	hosts   int
	hub     *memberlist.Memberlist
	state   atomic.Pointer[[]byte] // of the last exchange with a real agent; the hub sends it back
	created time.Time
}

// member starts memberlist for light host i.
func (g *crowdGossip) member(i int, id *trust.Identity) (*memberlist.Memberlist, error) {
	c := id.Credentials()
	tags := map[string]string{
		"mesh": c.MeshID, mesh.TagHostID: c.HostID, mesh.TagMesh: net.JoinHostPort(g.addr, strconv.Itoa(crowdFirstPort-1)),
		mesh.TagTried: "1", mesh.TagLevel: strconv.Itoa(state.Level), mesh.TagVersion: "v1.0.0",
	}
	var encoded []byte
	if err := codec.NewEncoderBytes(&encoded, &codec.MsgpackHandle{}).Encode(tags); err != nil {
		return nil, err
	}
	const serfTags = 255
	mc := memberlist.DefaultLANConfig()
	mc.Name, mc.Label, mc.SecretKey, mc.BindAddr, mc.BindPort, mc.AdvertisePort = c.Host, c.MeshID, c.GossipKey, g.addr, crowdFirstPort+i, crowdFirstPort+i
	mc.GossipInterval, mc.PushPullInterval, mc.ProbeInterval, mc.EnableCompression = 0, 0, 0, false
	mc.ProtocolVersion, mc.DelegateProtocolMin, mc.DelegateProtocolVersion, mc.DelegateProtocolMax = 2, 2, 5, 5
	mc.RetransmitMult, mc.Logger = 0, log.New(io.Discard, "", 0)
	mc.Delegate, mc.Alive = crowdDelegate{g, append([]byte{serfTags}, encoded...), i == 0}, crowdView(i)
	return memberlist.Create(mc)
}

// crowdView admits the group of the light host with this number. The hub has number 0.
type crowdView int

func (v crowdView) NotifyAlive(n *memberlist.Node) error {
	if i := int(n.Port) - crowdFirstPort; v != 0 && (i < 0 || i/crowdGroup != int(v)/crowdGroup) {
		return errors.New("not of this group")
	}
	return nil
}

type crowdDelegate struct {
	crowd *crowdGossip
	meta  []byte
	hub   bool
}

func (d crowdDelegate) NodeMeta(int) []byte { return d.meta }
func (d crowdDelegate) NotifyMsg([]byte)    {}

func (d crowdDelegate) LocalState(bool) []byte {
	if state := d.crowd.state.Load(); state != nil && d.hub {
		return *state
	}
	return nil
}

func (d crowdDelegate) MergeRemoteState(b []byte, _ bool) {
	if len(b) > 0 && d.hub {
		d.crowd.state.Store(&b)
	}
}

// GetBroadcasts fills a packet with the current vitals of random light hosts, as agents do.
func (d crowdDelegate) GetBroadcasts(overhead, limit int) [][]byte {
	const vitalsMsg, version, recordSize = 0xF1, 1, 34
	g, b := d.crowd, []byte{vitalsMsg, version, recordSize}
	every := gossip.RefreshInterval(g.hosts)
	for len(b)+recordSize+overhead <= limit {
		i := rand.N(g.hosts)
		sum := sha256.Sum256([]byte(lightName(i)))
		seq := (time.Since(g.created) + every*time.Duration(i)/time.Duration(g.hosts)) / every
		b = binary.BigEndian.AppendUint64(append(b, sum[:8]...), 1<<32|uint64(seq))
		b = append(b, make([]byte, recordSize-16)...)
	}
	return [][]byte{b}
}

// attend sends a real agent the traffic that the light hosts would send it, until ctx ends. An
// agent's own exchange with a light host is short, so the hub makes two for each.
func (g *crowdGossip) attend(ctx context.Context, name, addr string) {
	const probeEvery = 750 * time.Millisecond
	exchangeEvery := 10 * time.Second
	for n := 32; n < g.hosts; n *= 2 {
		exchangeEvery += 10 * time.Second // as memberlist scales it
	}
	to, exchanged := &net.UDPAddr{IP: net.ParseIP(addr), Port: gossip.DefaultPort}, time.Time{}
	for ctx.Err() == nil {
		<-time.After(pacing.Jitter(probeEvery))
		_, _ = g.hub.Ping(name, to) // the agent may have been killed
		if time.Since(exchanged) >= exchangeEvery/2 {
			_, _ = g.hub.Join([]string{to.String()})
			exchanged = time.Now()
		}
	}
}
