package rights

import (
	"testing"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
)

func TestAppScopedOperatorCannotTakeOverOtherRoutes(t *testing.T) {
	app := func(name string, routes ...intent.Route) intent.App {
		return intent.App{Name: name, Ports: map[string]intent.Port{"http": {}}, Routes: routes}.WithDefaults()
	}
	plain := func(name, path string) intent.Route { return intent.Route{Name: name, Path: path, TLS: intent.TLSOff} }
	apps := []intent.App{app("bank", plain("example.com", "/"), plain("*.bank.example", "/")), app("web", plain("example.com", "/blog"))}
	state, res := state.New().Apply(1, state.Command{PutIntents: &state.PutIntents{Intents: intent.Intents{Apps: apps}}})
	if res.Err != nil {
		t.Fatal(res.Err)
	}
	var op api.Operator
	op.Can, op.Apps = "write", []string{"web"}
	for r, allowed := range map[intent.Route]bool{
		plain("example.com", "/blog"): true, plain("new.example.com", "/"): true,
		plain("example.com", "/login"): false, plain("www.bank.example", "/"): false, {Name: "new.example.com", TLS: "bank-pem"}: false,
	} {
		if err := authorizeApplyRequest(op, state, api.ApplyRequest{}, intent.Intents{Apps: []intent.App{app("web", r)}}); (err == nil) != allowed {
			t.Errorf("%+v: %v", r, err)
		}
	}
	if authorizeApplyRequest(op, state, api.ApplyRequest{}, intent.Intents{Ingress: &intent.Ingress{}}) == nil {
		t.Error("the operator may declare the ingress")
	}
}
