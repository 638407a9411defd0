package consensus

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

func TestMostUpToDateFollowerIsChosen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const term = 2
		servers := []raft.Server{{ID: "self"}, {ID: "a"}, {ID: "b"}, {ID: "new", Suffrage: raft.Nonvoter}}
		p := newFollowerTracker()
		answer := func(id raft.ServerID, match, itsTerm uint64) {
			p.recordAnswer(id, &raft.AppendEntriesRequest{Term: term, PrevLogEntry: match}, &raft.AppendEntriesResponse{Term: itsTerm, Success: itsTerm == term})
		}
		expect := func(when string, term uint64, want raft.ServerID) {
			t.Helper()
			if got, ok := p.mostUpToDateVoter(servers, term); got.ID != want || ok != (want != "") {
				t.Errorf("%s: %q, %v; want %q", when, got.ID, ok, want)
			}
		}
		expect("before any answer", term, "")
		answer("a", 7, term)
		answer("b", 8, term)
		answer("new", 9, term)
		expect("all follow", term, "b")
		expect("this server is in a later term", term+1, "")
		time.Sleep(2 * freshContact)
		answer("a", 7, term)
		expect("b is silent", term, "a")
		answer("b", 0, term+1)
		expect("b is in a later term", term, "")
	})
}
