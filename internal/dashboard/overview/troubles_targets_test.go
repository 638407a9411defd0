package overview

import (
	"testing"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
)

func TestFailedRepositoryMaintenanceIsListed(t *testing.T) {
	o := Build(Input{Mesh: api.Mesh{BackupChores: []api.BackupChore{
		{Target: "nas", Kind: topology.ChoreCheck, Why: "the password is wrong"},
		{Target: "nas", Kind: topology.ChoreMesh, Late: true},
		{Target: "well", Kind: topology.ChoreCheck, Running: true},
	}}}, now)
	if o.Level != troubles.Warning || len(o.Troubles) != 1 {
		t.Fatalf("%s, %+v", o.Level, o.Troubles)
	}
	if failed := o.Troubles[0]; failed.Why != "The password is wrong." || failed.Command != "ganglion backup check nas" {
		t.Errorf("%+v", failed)
	}
	if late := o.Troubles[0].Effects[0]; late.Text != "The backup of the mesh to nas is late." {
		t.Errorf("%+v", late)
	}
}
