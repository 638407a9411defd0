package overview

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
)

func TestLossBehindAShutGateIsNotCalledHarmless(t *testing.T) {
	apps := []topology.AppStatus{{App: "web", Ready: 1, Want: 1, Copies: []topology.CopyStatus{{ID: "web/0", Host: "h1", Ready: true}}}}
	p := topology.Preview{GateWaitMS: 90_000, Rest: topology.Rest{Moves: []topology.Move{{Copy: topology.CopyKey{App: "web"}, To: "h2"}}}}
	if w := DescribeHostLoss(apps, []string{"h1"}, p, time.Now()); w.Level != troubles.Warning || !strings.HasSuffix(w.Text, "would wait for up to 90 s.") {
		t.Errorf("%+v", w)
	}
}

func TestAppBelowItsQuorumWouldStop(t *testing.T) {
	st := topology.AppStatus{App: "kv", Ready: 3, Want: 3, Quorum: &topology.QuorumStatus{MinReady: 2}}
	for id, host := range map[string]string{"kv/0": "h1", "kv/1": "h1", "kv/2": "h2"} {
		st.Copies = append(st.Copies, topology.CopyStatus{ID: id, Host: host, Ready: true})
		st.Data = append(st.Data, topology.CopyData{Copy: id, Host: host, Backup: &topology.BackupStatus{Taken: time.Now()}})
	}
	apps := []topology.AppStatus{st}

	if w := DescribeHostLoss(apps, []string{"h1"}, topology.Preview{}, time.Now()); !slices.Equal(w.Down, []string{"kv"}) {
		t.Errorf("without two members: %s", w.Text)
	}
	rejoin := topology.Remedy{Action: topology.RemedyRejoin, Copy: topology.CopyKey{App: "kv", N: 2}, Host: "h3"}
	p := topology.Preview{Recoveries: map[string]topology.Recovery{"kv/2": {Remedies: []topology.Remedy{rejoin}}}}
	if w := DescribeHostLoss(apps, []string{"h2"}, p, time.Now()); len(w.Down) > 0 || w.Losses[0].Command != "ganglion move kv/2 h3 --empty" {
		t.Errorf("without one member: %+v", w)
	}
	in := Input{Apps: apps}
	in.Mesh.Voters = []string{"h1", "h2", "h3"}
	if _, hosts := PossiblyEssentialHosts(in); !slices.Equal(hosts, []string{"h1"}) {
		t.Errorf("the hosts that may stop an app are %q", hosts)
	}
}
