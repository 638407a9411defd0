package rights

import (
	"testing"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

func TestAnOperatorSeesTheTrafficOfOwnApps(t *testing.T) {
	op := api.Operator{Rights: topology.Rights{Can: topology.CanWrite, Apps: []string{"web"}}}
	holder := holderOf(op)
	if got := holder.VisibleUsage(api.HostUsage{Traffic: []api.Traffic{{App: "hidden"}, {App: "web"}}}).Traffic; len(got) != 1 || got[0].App != "web" {
		t.Errorf("got %+v", got)
	}
}

func TestListEndpointsAreScopedToTheToken(t *testing.T) {
	holder := holderOf(api.Operator{Rights: topology.Rights{Can: topology.CanRead, Apps: []string{"web"}}})
	list := holder.VisibleArtifacts([]api.Artifact{{Digest: "a", Apps: []string{"db", "web"}}, {Digest: "b", Apps: []string{"db"}}, {Digest: "c"}})
	if len(list) != 1 || len(list[0].Apps) != 1 || list[0].Apps[0] != "web" {
		t.Errorf("packages: %+v", list)
	}
	web, db := topology.CopyKey{App: "web"}, topology.CopyKey{App: "db"}
	p := holder.VisiblePreview(topology.Preview{
		Rest: topology.Rest{Moves: []topology.Move{{Copy: db}, {Copy: web}}, Unplaced: []topology.Unplaced{{Copy: db}}, Down: []topology.Down{{Copy: db}}},
		Left: []topology.AppData{{App: "db"}}, Singletons: []topology.Failover{{App: "db"}},
	})
	if len(p.Moves) != 1 || p.Moves[0].Copy != web || len(p.Unplaced)+len(p.Down)+len(p.Left)+len(p.Singletons) > 0 {
		t.Errorf("plan: %+v", p)
	}
}
