package leader

import (
	"fmt"
	"net/netip"
	"testing"

	"github.com/ganglion-mesh/ganglion/internal/wire/reach"
)

func TestEachBrokenPathHasItsBroadestFault(t *testing.T) {
	report := func(p reach.Path, state reach.PathState) reach.PathReport {
		return reach.PathReport{Path: p, State: state}
	}
	got := listBrokenPaths(map[string][]reach.PathReport{
		"h1": {
			report(reach.Path{Host: "a", Link: true}, reach.PathSilent), report(reach.Path{Host: "a"}, reach.PathSilent),
			report(reach.Path{Host: "b"}, reach.PathSmallOnly), report(reach.Path{Host: "c"}, reach.PathReturning),
			report(reach.Path{Host: "well"}, reach.PathOpen), report(reach.Path{Host: "doubted"}, reach.PathDoubted),
		},
		"h2": {
			report(reach.Path{Host: "a"}, reach.PathSilent), report(reach.Path{Host: "b", Link: true}, reach.PathSilent),
			report(reach.Path{Host: "c", Port: netip.MustParseAddrPort("10.0.0.3:80")}, reach.PathSilent),
		},
	}, []reach.Finding{
		{Host: "a", Port: reach.Mesh, From: []string{"h1", "h3"}}, {Host: "a", Port: reach.Gossip, From: []string{"h3"}},
		{Host: "h3", Port: reach.NATS, From: []string{"d"}, Out: true},
		{Host: "lossy", Port: reach.GossipUDP, From: []string{"h1"}, Some: true},
	})
	const want = "map[a:[{[h1 h2] cut true} {[h3] cut false}] b:[{[h1] large-packets true} {[h2] link true}] " +
		"c:[{[h1] unsteady true} {[h2] port true}] d:[{[h3] port false}]]"
	if fmt.Sprint(got) != want {
		t.Errorf("got  %v\nwant %s", got, want)
	}
}
