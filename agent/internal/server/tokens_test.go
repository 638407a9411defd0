package server

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"net/http"
	"net/url"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/trust"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

func TestTokenRequestBeforeBootstrapAsksForRetry(t *testing.T) {
	if _, _, err := NewToken(state.New(), api.TokenRequest{}, time.Now()); api.CodeOf(err) != api.CodeNoLeader {
		t.Errorf("got %v, want an error that asks to try again", err)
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

// requestOf returns a request that a peer sends to the mesh port.
func requestOf(role, via, user string) *http.Request {
	cert := &x509.Certificate{URIs: []*url.URL{trust.Peer{MeshID: "m", Role: role, Host: "x"}.URI()}}
	r := &http.Request{
		Header: http.Header{wire.HeaderCaller: {via}, wire.HeaderUser: {user}},
		TLS:    &tls.ConnectionState{PeerCertificates: []*x509.Certificate{cert}},
	}
	return r.WithContext(context.Background())
}

func TestOnlyAgentsMayForwardACallerIdentity(t *testing.T) {
	for _, c := range []struct{ role, via, user, requester, token string }{
		{"agent", "local", "local/ann@h2", "local/ann@h2", ""},
		{"agent", "local", "", "local", ""}, // from a host of an earlier release
		{"agent", "local", "local/\x1b[2J", "local", ""},
		{"agent", "", "local/ann@h2", "agent/x", ""},
		{"agent", "token/abc", "local/ann@h2", "token/abc", "abc"},
		{"operator", "local", "local/ann@h2", "operator/x", ""},
		{"token", "local", "local/ann@h2", "token/x", "x"},
		{"token", "token/abc", "", "token/x", "x"},
	} {
		r := requestOf(c.role, c.via, c.user)
		who, err := callerOf(r)
		id, holds := who.token()
		if got := requesterOf(r); err != nil || got != c.requester || holds != (c.token != "") || holds && (id != c.token || who.isAdmin() || who.isAgent()) {
			t.Errorf("%+v: requester %q, token %q %v, %v", c, got, id, holds, err)
		}
	}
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

func TestListEndpointsAreScopedToTheToken(t *testing.T) {
	r := requestOf("token", "", "")
	r = r.WithContext(context.WithValue(r.Context(), operatorKey{}, api.Operator{Rights: topology.Rights{Can: topology.CanRead, Apps: []string{"web"}}}))
	list := visibleArtifacts(r, []api.Artifact{{Digest: "a", Apps: []string{"db", "web"}}, {Digest: "b", Apps: []string{"db"}}, {Digest: "c"}})
	if len(list) != 1 || len(list[0].Apps) != 1 || list[0].Apps[0] != "web" {
		t.Errorf("packages: %+v", list)
	}
	web, db := topology.CopyKey{App: "web"}, topology.CopyKey{App: "db"}
	p := visiblePreview(r, topology.Preview{
		Rest: topology.Rest{Moves: []topology.Move{{Copy: db}, {Copy: web}}, Unplaced: []topology.Unplaced{{Copy: db}}, Down: []topology.Down{{Copy: db}}},
		Left: []topology.AppData{{App: "db"}}, Singletons: []topology.Failover{{App: "db"}},
	})
	if len(p.Moves) != 1 || p.Moves[0].Copy != web || len(p.Unplaced)+len(p.Down)+len(p.Left)+len(p.Singletons) > 0 {
		t.Errorf("plan: %+v", p)
	}
}
