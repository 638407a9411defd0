package mesh

import (
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus"
)

func TestWhichPeersAreAdmittedToRaft(t *testing.T) {
	const (
		host   = "0123456789abcdef0123"
		named  = "01234567-0000-8000-8000-89abcdef0123" // a server on that host
		legacy = "00000000-0000-4000-8000-000000000000"
	)
	follower := func(leader string, silent time.Duration, peers ...string) raftAdmissionView {
		st := consensus.Status{ID: "self", LeaderID: leader, LeaderAddr: "a:1", LastContact: silent, Peers: []consensus.Peer{{ID: "self"}}}
		for _, id := range peers {
			st.Peers = append(st.Peers, consensus.Peer{ID: id})
		}
		return raftAdmissionView{status: st}
	}
	proved := raftPeer{hostID: host, server: named, provedKey: true, isCaller: true}
	for _, c := range []struct {
		name string
		view raftAdmissionView
		peer raftPeer
		may  bool
	}{
		{"a listed server calls", follower("x", 0, named), proved, true},
		{"an unlisted server calls", follower("x", 0), proved, false},
		{"the leader calls a server that catches up", follower(named, 0), proved, true},
		{"an unlisted server calls one that was away", follower("x", time.Hour), proved, true},
		{"the leader calls an empty server", raftAdmissionView{}, proved, true},
		{"a host calls an empty server", raftAdmissionView{}, raftPeer{hostID: host, server: named, isCaller: true}, false},
		{"a voter calls as the server of another host", follower("x", 0, named), raftPeer{hostID: "other", server: named, provedKey: true, isCaller: true}, false},
		{"an empty server answers", raftAdmissionView{}, raftPeer{hostID: host, server: named}, true},
		{"another host answers for it", raftAdmissionView{}, raftPeer{hostID: "other", server: named}, false},
		{"an upgraded server answers", raftAdmissionView{}, raftPeer{hostID: host, server: legacy, provedKey: true}, true},
		{"a host without the log answers for it", raftAdmissionView{}, raftPeer{hostID: host, server: legacy}, false},
	} {
		if err := c.view.checkPeer(c.peer); c.may != (err == nil) {
			t.Errorf("%s: %v; admitted: want %t", c.name, err, c.may)
		}
	}
}
