package control

import (
	"testing"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/internal/rights"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/trust"
)

// The Control has no parts, so an operation that ran would panic.
func TestOperationsCalledInProcessCheckTheirPermission(t *testing.T) {
	ctl, ctx := New(Config{Mesh: mesh.Membership{Self: &mesh.Self{Name: "h1", Identity: &trust.Identity{}}}}), t.Context()
	holder := func(can topology.Can) rights.Caller {
		op := api.Operator{Name: "ann", Rights: topology.Rights{Can: can, Apps: []string{"web"}}}
		return rights.Caller{Peer: trust.Peer{Role: trust.RoleToken, Host: "id"}, Operator: op}
	}
	for name, caller := range map[string]rights.Caller{
		"nobody":                  {},
		"a token not looked up":   {Peer: trust.Peer{Role: trust.RoleToken, Host: "id"}},
		"a token for another app": holder(topology.CanWrite),
		"a reader":                holder(topology.CanRead),
		"a worker":                {Peer: trust.Peer{Role: trust.RoleWorker, Host: "w1"}},
		"a forwarded worker":      {Peer: trust.Peer{Role: trust.RoleAgent, Host: "h2"}, Via: "worker/w1"},
	} {
		denied := func(_ any, err error) {
			t.Helper()
			if api.CodeOf(err) != api.CodeDenied {
				t.Errorf("%s: %v", name, err)
			}
		}
		denied(DeleteApp.Call(ctx, ctl, caller, "db"))
		denied(Scale.Call(ctx, ctl, caller, Named[api.ScaleRequest]{Name: "db"}))
		denied(MoveCopy.Call(ctx, ctl, caller, OnCopies[api.MoveRequest]{AppCopies: AppCopies{App: "db"}}))
		denied(ListEndpoints.Call(ctx, ctl, caller, EndpointsQuery{App: "db"}))
		denied(Drain.Call(ctx, ctl, caller, Named[api.DrainRequest]{Name: "w2"}))
		denied(CreateToken.Call(ctx, ctl, caller, api.TokenRequest{}))
		for _, action := range []api.BatchAction{
			api.BatchStop, api.BatchStart, api.BatchRestart, api.BatchDismiss, api.BatchBackup, api.BatchRollback, api.BatchMove, api.BatchRecover, api.BatchDelete,
		} {
			denied(ctl.draftOperation(ctx, ctl.begin(caller), api.Operation{Action: action, Target: "db"}))
		}
	}
}
