package agent

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

func allowingRun(name string) []intent.Host { return []intent.Host{{Name: name, AllowRun: new(true)}} }

// declarations has one declaration of each kind, with names that begin with prefix.
func declarations(prefix string) map[string]intent.Intents {
	target := intent.BackupTarget{Name: prefix + "-target", Repository: "/nowhere/" + prefix, Password: "vault"}
	withKeys := target
	withKeys.Name, withKeys.Mesh = prefix+"-keys", &intent.MeshBackup{}
	asRoot := sleeper(prefix+"-root", 0)
	asRoot.Run.User = "root"
	return map[string]intent.Intents{
		"app":            {Apps: []intent.App{sleeper(prefix+"-app", 0)}},
		"app of root":    {Apps: []intent.App{asRoot}},
		"app of another": {Apps: []intent.App{sleeper("other-"+prefix, 0)}},
		"reflex": {
			Reflexes: []intent.Reflex{{Name: prefix + "-rule", When: "host.load.per_core > 99.0", Act: []intent.Action{{Op: "emit", Target: "busy"}}}},
		},
		"sense":                {Senses: []intent.Sense{{Name: prefix + "-sense", Command: []string{"/bin/true"}}}},
		"notify":               {Notifies: []intent.Notify{{Name: prefix + "-notify", URLSecret: "vault"}}},
		"ingress":              {Ingress: &intent.Ingress{}},
		"host block":           {Hosts: allowingRun(prefix)},
		"backup target":        {BackupTargets: []intent.BackupTarget{target}},
		"target with the keys": {BackupTargets: []intent.BackupTarget{withKeys}},
	}
}

func TestPlanAndApplyAgree(t *testing.T) {
	t.Parallel()
	h := startStar(t, 1)[0]
	if err := h.Post(t.Context(), "/v1/secrets/vault", nil, api.SetSecretRequest{Value: []byte("http://127.0.0.1:1/")}, nil); err != nil {
		t.Fatal(err)
	}
	scoped, confined := operatorToken("scoped", topology.CanWrite, "scoped-app", "scoped-root"),
		operatorToken("confined", topology.CanWrite, "confined-app", "confined-root")
	scoped.Unconfined = true
	ofSet := operatorToken("pipeline", topology.CanWrite)
	ofSet.Set = "pipeline"
	callers := map[string]*wire.Client{"admin": h.Client}
	for _, token := range []api.TokenRequest{operatorToken("writer", topology.CanWrite), scoped, confined, ofSet} {
		callers[token.Name] = h.login(t, token).at(t, h)
	}

	for _, name := range slices.Sorted(maps.Keys(callers)) {
		c := callers[name]
		user := sleeper(name+"-app", 0)
		user.Secrets = map[string]intent.Secret{name + "-pw": {}}
		requests := map[string]api.ApplyRequest{
			"value of a secret": {Set: name, Intents: intent.Intents{Apps: []intent.App{user}}, Secrets: map[string][]byte{name + "-pw": []byte("value")}},
		}
		for kind, in := range declarations(name) {
			req := api.ApplyRequest{Intents: in}
			if name == ofSet.Name {
				req.Set = ofSet.Set
			}
			requests[kind] = req
		}

		for _, kind := range slices.Sorted(maps.Keys(requests)) {
			req := requests[kind]
			planned := c.Post(t.Context(), "/v1/plan", nil, req, nil)
			applied := c.Post(t.Context(), "/v1/apply", nil, req, nil)
			if fmt.Sprint(planned) != fmt.Sprint(applied) || name == "admin" && applied != nil {
				t.Errorf("%s, %s:\nplan:  %v\napply: %v", name, kind, planned, applied)
			}
		}
	}

	var plan topology.Preview
	reader := h.login(t, operatorToken("reader", topology.CanRead)).at(t, h)
	err := reader.Post(t.Context(), "/v1/plan", nil, api.ApplyRequest{Intents: declarations("reader")["host block"]}, &plan)
	if err != nil || !slices.ContainsFunc(plan.Warnings, func(line string) bool { return strings.Contains(line, "only administrators") }) {
		t.Errorf("the plan of a reader: %v, with the warnings %q", err, plan.Warnings)
	}
}

func TestLimitedTokenDoesNotTakeOwnershipOfHostSettings(t *testing.T) {
	t.Parallel()
	h := startStar(t, 1)[0]
	apply := func(c *wire.Client, req api.ApplyRequest) (resp api.ApplyResponse) {
		t.Helper()
		if err := c.Post(t.Context(), "/v1/apply", nil, req, &resp); err != nil {
			t.Fatal(err)
		}
		return resp
	}
	token := operatorToken("ci", topology.CanWrite)
	token.Set = "shop"

	apply(h.Client, api.ApplyRequest{Set: "infra", Intents: intent.Intents{Hosts: allowingRun("*")}})
	apply(h.login(t, token).at(t, h), api.ApplyRequest{Set: "shop", Intents: intent.Intents{Hosts: allowingRun("*"), Apps: []intent.App{sleeper("shop-web", 0)}}})
	pruned := apply(h.Client, api.ApplyRequest{Set: "infra", Prune: true, Intents: intent.Intents{Apps: []intent.App{sleeper("tool", 0)}}})
	if !slices.ContainsFunc(pruned.Changes, func(c intent.Change) bool { return c.Kind == intent.ChangeHost && c.Op == intent.OpRemove }) {
		t.Errorf("the prune has left the block: %+v", pruned.Changes)
	}
}
