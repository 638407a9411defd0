package mesh

import (
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus"
)

func TestWhoMaySpeakRaft(t *testing.T) {
	const (
		host   = "0123456789abcdef0123"
		named  = "01234567-0000-8000-8000-89abcdef0123" // a server on that host
		legacy = "00000000-0000-4000-8000-000000000000"
	)
	follower := func(leader string, silent time.Duration, peers ...string) raftView {
		st := consensus.Status{ID: "self", LeaderID: leader, LeaderAddr: "a:1", LastContact: silent, Peers: []consensus.Peer{{ID: "self"}}}
		for _, id := range peers {
			st.Peers = append(st.Peers, consensus.Peer{ID: id})
		}
		return raftView{strict: true, status: st}
	}
	proved, earlier := raftPeer{hostID: host, server: named, sealed: true, calls: true}, raftPeer{hostID: host, calls: true}
	for _, c := range []struct {
		name string
		view raftView
		peer raftPeer
		may  bool
	}{
		{"a listed server calls", follower("x", 0, named), proved, true},
		{"an unlisted server calls", follower("x", 0), proved, false},
		{"the leader calls a server that catches up", follower(named, 0), proved, true},
		{"an unlisted server calls one that was away", follower("x", time.Hour), proved, true},
		{"the leader calls an empty server", raftView{blind: true}, proved, true},
		{"a host calls an empty server", raftView{strict: true}, raftPeer{hostID: host, server: named, calls: true}, false},
		{"a voter calls as the server of another host", follower("x", 0, named), raftPeer{hostID: "other", server: named, sealed: true, calls: true}, false},
		{"an earlier release calls below the level", raftView{}, earlier, true},
		{"an earlier release calls at the level", raftView{strict: true}, earlier, false},
		{"an earlier release calls while the level is unknown", raftView{blind: true}, earlier, false},
		{"an empty server answers", raftView{strict: true}, raftPeer{hostID: host, server: named}, true},
		{"another host answers for it", raftView{}, raftPeer{hostID: "other", server: named}, false},
		{"an earlier release answers below the level", raftView{}, raftPeer{hostID: host, server: legacy}, true},
		{"an upgraded server answers", raftView{strict: true}, raftPeer{hostID: host, server: legacy, sealed: true}, true},
		{"a host without the log answers for it", raftView{strict: true}, raftPeer{hostID: host, server: legacy}, false},
	} {
		if err := c.view.check(c.peer); c.may != (err == nil) {
			t.Errorf("%s: %v; admitted: want %t", c.name, err, c.may)
		}
	}
}
