package control

import (
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/trust"
)

func TestTokenRequestBeforeBootstrapAsksForRetry(t *testing.T) {
	if _, _, err := NewToken(state.New(), api.TokenRequest{}, time.Now()); api.CodeOf(err) != api.CodeNoLeader {
		t.Errorf("got %v, want an error that asks to try again", err)
	}
}

func TestOnlyStoredUnconfinedTokensAreReported(t *testing.T) {
	now, ofWeb := time.Now(), topology.Rights{Can: topology.CanWrite, Apps: []string{"web"}}
	tokens := []state.PutToken{
		{ID: "join"},
		{ID: "stored", Terms: &state.TokenTerms{Operator: "ci", Rights: ofWeb}},
		{ID: "expired", Terms: &state.TokenTerms{Operator: "ci", Rights: ofWeb, Expires: 1}},
	}
	for _, req := range []api.TokenRequest{
		{Can: topology.CanWrite}, {Can: topology.CanRead, Set: "shop"},
		{Can: topology.CanWrite, Set: "shop"}, {Can: topology.CanWrite, Set: "shop", Unconfined: true},
	} {
		req.Role = trust.RoleOperator
		terms, err := tokenTermsOf(req, "new", now)
		if err != nil {
			t.Fatal(err)
		}
		tokens = append(tokens, state.PutToken{ID: "new", Terms: &terms})
	}
	if got := unconfinedTokens(tokens, now); len(got) != 1 || got[0] != (api.UnconfinedToken{ID: "stored", Operator: "ci"}) {
		t.Errorf("got %+v, want only the stored token", got)
	}
}

func FuzzTermsOf(f *testing.F) {
	f.Add("operator", "7d", "ann", "read", "web", 1)
	f.Add("agent", "never", "", "", "", 0)
	f.Add("agent", "-1h", "", "write", "", -1)
	f.Fuzz(func(t *testing.T, role, ttl, name, can, app string, uses int) {
		now, req := time.UnixMilli(1e12), api.TokenRequest{Role: role, TTL: ttl, Name: name, Can: topology.Can(can), Uses: uses}
		if role == trust.RoleOperator {
			req.Apps = []string{app}
		}
		terms, err := tokenTermsOf(req, "id", now)
		if err != nil {
			return
		}
		if ttl != api.TTLNever && terms.Expires <= now.UnixMilli() || terms.Rights.Covers(app+"x") || (role == trust.RoleOperator) != (terms.Operator != "") {
			t.Errorf("%+v gives %+v", req, terms)
		}
	})
}

func TestRulesThatAffectOnlyOneAppAreToldApartFromWiderRules(t *testing.T) {
	for _, c := range []struct {
		scope, op, target string
		stays             bool
	}{
		{"", "restart", "", true}, {"app:web", "signal", "web", true}, {"copy:web/2", "webhook", "https://example.org", true},
		{"host", "restart", "web", false}, {"app:*", "stop", "", false}, {"app:web2", "stop", "", false}, {"unit:web", "restart", "", false},
		{"", "restart", "sshd.service", false}, {"", "run", "/bin/true", false}, {"", "drain_self", "", false}, {"", "later", "", false},
	} {
		if got := state.RuleAffectsOnlyApp(intent.Reflex{Scope: c.scope, Act: []intent.Action{{Op: c.op, Target: c.target}}}, "web"); got != c.stays {
			t.Errorf("%+v: %v", c, got)
		}
	}
}
