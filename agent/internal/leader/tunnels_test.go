package leader

import (
	"bytes"
	"encoding/base64"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
)

func ownNetworkWorld(t *testing.T) *statetest.World {
	w := statetest.NewWorld(t)
	w.Must(state.Command{SetLevel: &state.RaiseFeatureLevel{Level: state.Level}})
	w.Enrol("h1", "h2", "h3")
	w.Put(statetest.NewApp("web", 1, func(a *intent.App) { a.Run.Network = intent.NetworkOwn }))
	return w
}

func TestLeaderNeverChoosesAnUnencryptedLink(t *testing.T) {
	w := ownNetworkWorld(t)
	with, without := peerapi.LinkReport{Kernel: true, WireGuard: true}, peerapi.LinkReport{Kernel: true}
	for _, c := range []struct {
		links    map[string]peerapi.LinkReport
		complete bool
		want     string
	}{
		{map[string]peerapi.LinkReport{"h1": with, "h2": with, "h3": {}}, true, state.LinkWireGuard},
		{map[string]peerapi.LinkReport{"h1": with, "h2": with, "h3": without}, true, state.LinkWireGuard},
		{map[string]peerapi.LinkReport{"h1": without, "h2": without}, true, state.LinkWireGuard},
		{map[string]peerapi.LinkReport{"h1": with, "h2": with}, false, ""},
		{map[string]peerapi.LinkReport{"h1": without, "removed": with}, true, ""},
	} {
		got := ""
		if change := networkChange(w.State, c.links, c.complete); change != nil {
			got = change.First
		}
		if got != c.want {
			t.Errorf("%+v: the link is %q", c, got)
		}
	}
}

func TestNoHostGetsTheTunnelKeyOfAnother(t *testing.T) {
	w := ownNetworkWorld(t)
	key := base64.StdEncoding.EncodeToString(bytes.Repeat([]byte{7}, 32))
	w.Must(state.Command{SetNetwork: networkChange(w.State, map[string]peerapi.LinkReport{"h2": {Key: key}}, true)})
	if h, _ := w.State.Host("h2"); h.LinkKey != key {
		t.Errorf("h2 has the key %q", h.LinkKey)
	}
	if c := networkChange(w.State, map[string]peerapi.LinkReport{"h1": {Key: key}, "h2": {Key: key}, "h3": {Key: "no key"}}, true); c != nil {
		t.Errorf("got %+v", c)
	}
}

func TestSchedulingWaitsBrieflyForTunnelSetup(t *testing.T) {
	w, reports, begun := ownNetworkWorld(t), newHostReports(paceOf(3)), time.Now()
	for _, h := range w.State.Hosts() {
		link := peerapi.LinkReport{Kernel: true, WireGuard: true}
		if h.Name == "h3" {
			link = peerapi.LinkReport{Idle: true}
		}
		reports.store(peerapi.Report{Host: h.Name, HostID: h.ID, Services: &peerapi.ServicesReport{Link: link}}, begun)
	}
	var k tunnelManager
	for _, after := range []time.Duration{0, tunnelSetupTimeout - 1, tunnelSetupTimeout, time.Hour} {
		obs := state.Observations{Settled: true, Hosts: map[string]state.HostObs{"h3": {Alive: true}}}
		c := k.step(w.State, &obs, reports, begun.Add(after))
		if over := after >= tunnelSetupTimeout; obs.Settled != over || (c != nil) != over {
			t.Errorf("after %v: settled %t, change %+v", after, obs.Settled, c)
		}
	}
}
