package state_test

import (
	"bytes"
	"encoding/base64"
	"fmt"
	"maps"
	"strings"
	"testing"

	"pgregory.net/rapid"

	. "github.com/ganglion-mesh/ganglion/consensus/state"
	. "github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	. "github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
)

func networkWorld(t testing.TB, hosts ...string) *world {
	w := newWorld(t)
	w.Must(Command{SetLevel: &RaiseFeatureLevel{Level: Level}})
	w.Enrol(hosts...)
	return w
}

func ownApp(name string) intent.App {
	return NewApp(name, 1, func(a *intent.App) { a.Run.Network = intent.NetworkOwn })
}

func setNetwork(n NetworkSettings) Command {
	return Command{SetNetwork: &SetNetwork{Settings: n}}
}

func blocksOf(s *State) map[string]string {
	out := map[string]string{}
	for _, h := range s.Hosts() {
		if h.Block != 0 {
			out[h.Name] = s.Network().Subnet(h.Block).String()
		}
	}
	return out
}

func (w *world) wantBlocks(want map[string]string) {
	w.T.Helper()
	if got := blocksOf(w.State); !maps.Equal(got, want) {
		w.T.Fatalf("the blocks are %v, want %v", got, want)
	}
}

func (w *world) removeHost(name string) {
	h, _ := w.State.Host(name)
	w.Must(Command{RemoveHost: &RemoveHost{Name: name, ID: h.ID}})
}

func TestSubnetsAreAllocatedOnFirstUse(t *testing.T) {
	w := networkWorld(t, "h1", "h2")
	w.Must(setNetwork(NetworkSettings{Range: "10.9.0.0/22"}))
	w.Put(NewApp("plain", 1))
	w.wantBlocks(nil)
	w.Put(ownApp("web"))
	w.wantBlocks(map[string]string{"h1": "10.9.0.0/24", "h2": "10.9.1.0/24"})

	w.removeHost("h1")
	w.Enrol("h3", "h4", "h5", "h6")
	full := map[string]string{"h2": "10.9.1.0/24", "h3": "10.9.2.0/24", "h4": "10.9.3.0/24", "h5": "10.9.0.0/24"}
	w.wantBlocks(full)
	w.removeHost("h3")
	delete(full, "h3")
	full["h6"] = "10.9.2.0/24"
	w.wantBlocks(full)

	if !w.State.NetworkInUse() {
		t.Error("the network is not in use")
	}
	if w.Must(Command{DeleteApp: &DeleteApp{Name: "web"}}); w.State.NetworkInUse() {
		t.Error("the network is in use without an app that needs it")
	}
	w.wantBlocks(full)
}

func TestInvalidCopyRangeIsRefused(t *testing.T) {
	w := networkWorld(t, "h1")
	refused := func(kind RejectKind, c Command, want string) {
		t.Helper()
		if why := w.Refuse(kind, c); !strings.Contains(why, want) {
			t.Errorf("got %q, want %q", why, want)
		}
	}
	for _, bad := range []NetworkSettings{
		{Range: "10.0.0.0/8"}, {Range: "10.0.0.1/16"}, {Range: " 10.0.0.0/16"},
		{Range: "fd00::/16"}, {Link: "gre"}, {Port: 70000}, {MTU: 1500},
	} {
		refused(RejectInvalid, setNetwork(bad), "set ")
	}
	refused(RejectConflict, setNetwork(NetworkSettings{Range: "198.18.0.0/15"}), "overlaps service_range")

	// A mesh may have had this service_range before copy_range existed.
	w.Must(Command{ServiceRange: &SetServiceRange{Range: "10.198.0.0/20"}})
	refused(RejectConflict, Command{PutIntents: &PutIntents{Intents: intent.Intents{Apps: []intent.App{ownApp("web")}}}}, "overlaps copy_range")
	w.Must(Command{ServiceRange: &SetServiceRange{Range: DefaultServiceRange}})
	w.Put(ownApp("web"))
	refused(RejectConflict, Command{ServiceRange: &SetServiceRange{Range: "10.198.0.0/20"}}, "overlaps copy_range")

	w.Must(Command{Place: &UpdatePlacements{Put: []Placement{{App: "web", Host: "h1", Version: w.App("web").Version}}}})
	refused(RejectConflict, setNetwork(NetworkSettings{Range: "10.9.0.0/16"}), "the copies of web")
	w.Must(setNetwork(NetworkSettings{Range: "10.198.0.0/15"}))
	w.wantBlocks(map[string]string{"h1": "10.198.0.0/24"})
	w.Must(Command{SetRunning: &SetRunning{App: "web", Stopped: true}})
	w.Must(setNetwork(NetworkSettings{Range: "10.9.0.0/16"}))
	w.wantBlocks(map[string]string{"h1": "10.9.0.0/24"})
}

func TestOnlyUsersChangeTheTunnelType(t *testing.T) {
	w := networkWorld(t, "h1")
	w.Must(Command{SetNetwork: &SetNetwork{First: LinkWireGuard}})
	if w.Must(Command{SetNetwork: &SetNetwork{First: LinkVXLAN}}); w.State.Network().Link != LinkWireGuard {
		t.Errorf("a second choice has made the link %s", w.State.Network().Link)
	}
	if w.Must(setNetwork(NetworkSettings{Link: LinkVXLAN})); w.State.Network().Link != LinkVXLAN {
		t.Errorf("the link is %s after a user set it", w.State.Network().Link)
	}
}

func TestTunnelKeyIsBoundToTheHostIdentity(t *testing.T) {
	w := networkWorld(t, "h1")
	h, _ := w.State.Host("h1")
	key := base64.StdEncoding.EncodeToString(bytes.Repeat([]byte{7}, 32))
	w.Refuse(RejectInvalid, Command{SetNetwork: &SetNetwork{Keys: []HostWireGuardKey{{Host: "h1", ID: h.ID, Key: key + "\n"}}}})
	for _, c := range []struct{ id, want string }{{"former", ""}, {h.ID, key}} {
		w.Must(Command{SetNetwork: &SetNetwork{Keys: []HostWireGuardKey{{Host: "h1", ID: c.id, Key: key}}}})
		if got, _ := w.State.Host("h1"); got.LinkKey != c.want {
			t.Errorf("after a key of id %s the host has %q, want %q", c.id, got.LinkKey, c.want)
		}
	}
}

// A host keeps its block while the range stays, no block is shared or left unused while a host has
// none, and a snapshot holds all of it.
func TestSubnetsStayUniqueUnderRandomChanges(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		w := networkWorld(t)
		w.Must(setNetwork(NetworkSettings{Range: "10.9.0.0/22"}))
		w.Put(ownApp("web"))
		s, index := w.State, w.Index
		for range 40 {
			name := fmt.Sprint("h", rapid.IntRange(1, 7).Draw(rt, "host"))
			c := Command{EnrolHost: &EnrolHost{Name: name, ID: fmt.Sprint(index)}}
			if h, ok := s.Host(name); ok {
				c = Command{RemoveHost: &RemoveHost{Name: name, ID: h.ID}}
			}
			if bits := rapid.IntRange(21, 40).Draw(rt, "bits"); bits <= 24 {
				c = setNetwork(NetworkSettings{Range: fmt.Sprint("10.9.0.0/", bits)})
			}
			before := blocksOf(s)
			index++
			s, _ = s.Apply(index, c)
			stored, err := Read(bytes.NewReader(SnapshotOf(rt, s))) // refuses a shared block
			if err != nil {
				rt.Fatal(err)
			}
			s = stored
			now := blocksOf(s)
			if want := min(len(s.Hosts()), s.Network().SubnetCount()); len(now) != want {
				rt.Fatalf("the blocks are %v, want %d", now, want)
			}
			for host, block := range before {
				if _, stays := s.Host(host); stays && c.SetNetwork == nil && now[host] != block {
					rt.Fatalf("the block of %s went from %s to %q", host, block, now[host])
				}
			}
		}
	})
}

func TestQuorumRecoveryKeepsSubnetsAndTunnelType(t *testing.T) {
	w := networkWorld(t, "h2", "h3")
	beforeAll := w.State
	w.Must(setNetwork(NetworkSettings{Range: "10.9.0.0/16"}))
	w.Put(ownApp("web"))
	beforeJoins := w.State
	w.Enrol("h9", "h1")
	w.Must(Command{SetNetwork: &SetNetwork{First: LinkWireGuard}})
	var c QuorumRecovery
	for _, h := range w.State.Hosts() {
		x := survivorOf(w.State, h)
		x.Network = &SurvivingNetwork{Settings: w.State.Network(), Block: w.State.Network().Subnet(h.Block)}
		c.Survivors = append(c.Survivors, x)
	}
	for _, log := range []*State{beforeAll, beforeJoins, w.State} {
		next, _, err := log.RebuildAfterQuorumLoss(c)
		if err != nil {
			t.Fatal(err)
		}
		if got, want := blocksOf(next), blocksOf(w.State); !maps.Equal(got, want) || next.Network() != w.State.Network() {
			t.Errorf("from revision %d: got %v and %+v, want %v and %+v", log.Revision(), got, next.Network(), want, w.State.Network())
		}
	}
}
