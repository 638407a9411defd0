package agent

import (
	"fmt"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

func TestPlanComparesSecretValuesOnlyForTokensThatMayWriteThem(t *testing.T) {
	t.Parallel()
	h := startStar(t, 1)[0]
	web := sleeper("web", 0)
	web.Secrets = map[string]intent.Secret{"pw": {}}
	with := func(value string) api.ApplyRequest {
		return api.ApplyRequest{Set: "shop", Intents: intent.Intents{Apps: []intent.App{web}}, Secrets: map[string][]byte{"pw": []byte(value)}}
	}
	if err := h.Post(t.Context(), "/v1/apply", nil, with("right"), nil); err != nil {
		t.Fatal(err)
	}
	for _, token := range []api.TokenRequest{
		operatorToken("reader", topology.CanRead),
		operatorToken("ann", topology.CanWrite, "web"), operatorToken("admin", topology.CanWrite),
	} {
		c, may := h.login(t, token).at(t, h), token.Name == "admin"
		plan := func(value string) string {
			var p topology.Preview
			err := c.Post(t.Context(), "/v1/plan", nil, with(value), &p)
			if (err != nil) != (token.Name == "ann") { // a writer's plan is refused like the apply
				t.Fatalf("%s: plan: %v", token.Name, err)
			}
			return fmt.Sprint(p.Changes, p.Warnings, err)
		}
		right, wrong := plan("right"), plan("wrong")
		if (right != wrong) != may || strings.Contains(right, "not compared") != (token.Name == "reader") {
			t.Errorf("%s: plans %s and %s", token.Name, right, wrong)
		}
		if err := c.Post(t.Context(), "/v1/apply", nil, with("right"), nil); (err == nil) != may {
			t.Errorf("%s: apply: %v", token.Name, err)
		}
	}
}
