package agent

import (
	"bytes"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"math"
	"net/http"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
	"github.com/ganglion-mesh/ganglion/internal/trust"
	"github.com/ganglion-mesh/ganglion/internal/wire"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
)

// credential is one way to call the API of a host.
type credential struct {
	name   string
	client *http.Client
	base   string
	via    string // HeaderCaller that it claims
}

// authority returns the authority of h's mesh, which its first host knows.
func (h *host) authority() trust.Authority {
	tr := memberOf(h.agent).raft.Node().State().Trust()
	return trust.Authority{CertPEM: tr.CACert, KeyPEM: tr.CAKey}
}

func (h *host) addr() string { return memberOf(h.agent).self.Addr() }

// signed makes a new identity under an authority.
func signed(t *testing.T, a trust.Authority, meshID, role, name string) *trust.Identity {
	t.Helper()
	csr, key, err := trust.NewCSR(name)
	if err != nil {
		t.Fatal(err)
	}
	cert, err := a.Sign(csr, name, role)
	if err != nil {
		t.Fatal(err)
	}
	id, err := trust.NewIdentity(trust.Credentials{
		MeshID: meshID, MeshName: "test", Host: name, HostID: "x", Role: role, CertPEM: cert, KeyPEM: key, CAPEM: a.CertPEM,
	})
	if err != nil {
		t.Fatal(err)
	}
	return id
}

func callAs(t *testing.T, id *trust.Identity) *http.Client {
	tr := id.HTTPTransport()
	t.Cleanup(tr.CloseIdleConnections)
	return &http.Client{Transport: tr, Timeout: 10 * time.Second}
}

// call sends one request and returns the status and error code of the response. The code is
// "refused" if the connection is refused.
func (c credential) call(t *testing.T, method, path string, body any) (int, api.Code) {
	t.Helper()
	b, err := json.Marshal(body)
	if err != nil {
		t.Fatal(err)
	}
	req, err := http.NewRequestWithContext(t.Context(), method, c.base+path, bytes.NewReader(b))
	if err != nil {
		t.Fatal(err)
	}
	if c.via != "" {
		req.Header.Set(wire.HeaderCaller, c.via)
	}
	resp, err := c.client.Do(req)
	if err != nil {
		return 0, "refused"
	}
	defer resp.Body.Close()
	if resp.StatusCode < 300 {
		return resp.StatusCode, ""
	}
	if resp.StatusCode == http.StatusForbidden && strings.HasPrefix(resp.Header.Get("Content-Type"), "text/plain") {
		return resp.StatusCode, forbidden // from a route that only our own programs call
	}
	var e api.Error
	if err := json.NewDecoder(resp.Body).Decode(&e); err != nil {
		t.Errorf("%s %s as %s: status %d with a body that is no error: %v", method, path, c.name, resp.StatusCode, err)
	}
	return resp.StatusCode, e.Code
}

// forbidden is the code of a plain-text refusal.
const forbidden api.Code = "forbidden"

// anyMember lists the callers with the rights of a host's user: local root, operators, and
// hosts, which forward the requests of their local root.
const anyMember = "host handed-on operator local"

// noPackage is the digest of a package that nobody has.
const noPackage = "sha256:0000000000000000000000000000000000000000000000000000000000000000"

// endpoints lists every route with a harmless request and the callers that may send it.
// TestAccessToEveryRouteAndPortMatchesTheSecurityDocument sends the same requests.
var endpoints = []struct {
	route, path string
	body        any
	who         string
}{
	{"GET /v1/mesh", "", nil, anyMember},
	{"POST /v1/mesh", "", api.MeshSettings{}, anyMember},
	{"GET /v1/hosts", "", nil, anyMember},
	{"GET /v1/peers", "", nil, anyMember},
	{"GET /v1/status", "", nil, anyMember},
	{"GET /v1/endpoints/{app}", "/v1/endpoints/none", nil, anyMember},
	{"POST /v1/apply", "", api.ApplyRequest{}, anyMember},
	{"POST /v1/plan", "", api.ApplyRequest{}, anyMember},
	{"DELETE /v1/apps/{app}", "/v1/apps/none", nil, anyMember},
	{"GET /v1/reflexes", "", nil, anyMember},
	{"DELETE /v1/reflexes/{name}", "/v1/reflexes/none", nil, anyMember},
	{"DELETE /v1/senses/{name}", "/v1/senses/none", nil, anyMember},
	{"GET /v1/kept", "", nil, anyMember},
	{"DELETE /v1/kept/{id}", "/v1/kept/0123456789", nil, anyMember},
	{"DELETE /v1/local/kept/{id}", "/v1/local/kept/0123456789", nil, "host handed-on-agent"},
	{"GET /v1/backups", "", nil, anyMember},
	{"POST /v1/backup-targets/{name}/check", "/v1/backup-targets/none/check", nil, anyMember},
	{"GET /v1/backup-targets/{name}/check", "/v1/backup-targets/none/check", nil, anyMember},
	{"POST /v1/apps/{app}/verify", "/v1/apps/none/verify", nil, anyMember},
	{"POST /v1/backup-files/{app}/{host}", "/v1/backup-files/none/h1", nil, "handed-on operator local"},
	{"POST /v1/local/backup-files/{app}", "/v1/local/backup-files/none", nil, "handed-on operator local"},
	{"POST /v1/backup-targets/{name}/mesh", "/v1/backup-targets/none/mesh", nil, anyMember},
	{"POST /v1/backup-targets/{name}/init", "/v1/backup-targets/none/init", nil, anyMember},
	{"DELETE /v1/ingress", "/v1/ingress", nil, anyMember},
	{"DELETE /v1/backup-targets/{name}", "/v1/backup-targets/none", nil, anyMember},
	{"GET /v1/reflexes/hosts", "", nil, anyMember},
	{"GET /v1/local/reflexes", "", nil, anyMember},
	{"GET /v1/local/reflexes/vars", "", nil, anyMember},
	{"POST /v1/reflexes/try", "", api.TrialRequest{Senses: []intent.Sense{{}}}, anyMember},
	{"POST /v1/local/reflexes/mute", "", api.ReflexMute{ReflexAbout: api.ReflexAbout{Name: "none"}}, "local"},
	{"POST /v1/local/reflexes/reset", "", api.ReflexAbout{Name: "none"}, "local"},
	{"GET /v1/apps/{app}/history", "/v1/apps/none/history", nil, anyMember},
	{"POST /v1/apps/{app}/rollback", "/v1/apps/none/rollback", api.RollbackRequest{}, anyMember},
	{"POST /v1/apps/{app}/move", "/v1/apps/none/move", api.MoveRequest{Host: "h2"}, anyMember},
	{"POST /v1/apps/{app}/recover", "/v1/apps/none/recover", api.RecoverRequest{}, anyMember},
	{"POST /v1/apps/{app}/backup", "/v1/apps/none/backup", nil, anyMember},
	{"POST /v1/apps/{app}/scale", "/v1/apps/none/scale", api.ScaleRequest{}, anyMember},
	{"GET /v1/intents", "", nil, anyMember},
	{"GET /v1/sets/{set}/releases", "/v1/sets/none/releases", nil, anyMember},
	{"GET /v1/sets/{set}/releases/{number}", "/v1/sets/none/releases/1", nil, anyMember},
	{"POST /v1/sets/{set}/rollback", "/v1/sets/none/rollback", api.SetRollbackRequest{}, anyMember},
	{"POST /v1/sets/{set}/move", "/v1/sets/none/move", api.SetMoveRequest{Host: "h2"}, anyMember},
	{"POST /v1/sets/{set}/recover", "/v1/sets/none/recover", api.SetRecoverRequest{Host: "h2"}, anyMember},
	{"POST /v1/batch", "", api.BatchRequest{}, anyMember},
	{"GET /v1/sets", "", nil, anyMember},
	{"POST /v1/apps/{app}/{verb}", "/v1/apps/none/stop", nil, anyMember},
	{"POST /v1/hosts/{host}/drain", "/v1/hosts/none/drain", nil, anyMember},
	{"POST /v1/hosts/{host}/undrain", "/v1/hosts/none/undrain", nil, anyMember},
	{"POST /v1/hosts/{host}/remove", "/v1/hosts/none/remove", nil, anyMember},
	{"POST /v1/freeze", "", api.FreezeRequest{Apps: []string{"No App"}}, anyMember},
	{"POST /v1/thaw", "", api.ThawRequest{}, anyMember},
	{"GET /v1/local/freeze", "", nil, anyMember},
	{"GET /v1/artifacts", "", nil, anyMember},
	{"GET /v1/artifacts/earlier", "", nil, anyMember},
	{"POST /v1/artifacts/prune", "", api.ArtifactPrune{}, anyMember},
	{"POST /v1/local/artifacts/prune", "", api.ArtifactPrune{}, "host handed-on-agent local"},
	{"PUT /v1/artifacts/{digest}", "/v1/artifacts/" + noPackage, nil, anyMember},
	{"GET /v1/artifacts/{digest}", "/v1/artifacts/" + noPackage, nil, anyMember},
	{"GET /v1/artifacts/{digest}/files", "/v1/artifacts/none/files", nil, anyMember},
	{"DELETE /v1/artifacts/{digest}", "/v1/artifacts/" + noPackage, nil, anyMember},
	{"POST /v1/artifacts/{digest}/spread", "/v1/artifacts/none/spread", nil, anyMember}, // a valid digest would wait for its package
	{"POST /v1/artifacts/{digest}/signatures", "/v1/artifacts/" + noPackage + "/signatures", api.SignatureRequest{}, anyMember},
	{"GET /v1/signing", "", nil, anyMember},
	{"POST /v1/signing", "", api.SigningRequest{}, "handed-on operator local"},
	{"POST /v1/signing/keys", "", api.TrustRequest{}, "handed-on operator local"},
	{"DELETE /v1/signing/keys/{name}", "/v1/signing/keys/none", nil, "handed-on operator local"},
	{"GET /v1/images", "", nil, anyMember},
	{"POST /v1/images", "", api.ImageName{}, anyMember},
	{"DELETE /v1/images/{name}", "/v1/images/none", nil, anyMember},
	{"GET /v1/images/{digest}", "/v1/images/none", nil, anyMember},
	{"POST /v1/images/{digest}/check", "/v1/images/none/check", api.ImageCheck{}, anyMember},
	{"GET /v1/local/artifacts", "", nil, anyMember},
	{"GET /v1/local/artifacts/{digest}", "/v1/local/artifacts/" + noPackage, nil, anyMember},
	{"DELETE /v1/local/artifacts/{digest}", "/v1/local/artifacts/" + noPackage, nil, "host handed-on-agent local"},
	{"POST /v1/local/artifacts/{digest}/fetch", "/v1/local/artifacts/" + noPackage + "/fetch", nil, "host handed-on-agent"},
	{"POST /v1/hosts/{host}/retire", "/v1/hosts/h2/retire", nil, "host"},
	{"GET /v1/debug", "", nil, "handed-on operator local"},
	{"GET /v1/debug/{host}", "/v1/debug/none", nil, "handed-on operator local"},
	{"GET /v1/keys", "", nil, anyMember},
	{"GET /v1/maintenance", "", nil, anyMember},
	{"POST /v1/keys/rotate", "", nil, "handed-on operator local"},
	{"POST /v1/maintenance", "", nil, "handed-on operator local"},
	{"DELETE /v1/host-blocks/{name}", "/v1/host-blocks/none", nil, "handed-on operator local"},
	{"POST /v1/maintenance/cancel", "", nil, "handed-on operator local"},
	{"GET /v1/live", "", nil, anyMember},
	{"GET /v1/live/{set}", "/v1/live/none", nil, anyMember},
	{"POST /v1/live/{set}", "/v1/live/none", api.LiveRequest{}, anyMember},
	{"DELETE /v1/live/{set}", "/v1/live/none", nil, anyMember},
	{"POST /v1/live/{set}/pause", "/v1/live/none/pause", nil, anyMember},
	{"POST /v1/live/{set}/resume", "/v1/live/none/resume", nil, anyMember},
	{"POST /v1/live/{set}/approve", "/v1/live/none/approve", api.LiveApproval{}, anyMember},
	{"GET /v1/live/{set}/runs/{run}", "/v1/live/none/runs/last", nil, anyMember},
	{"POST /v1/live/{set}/runs/{run}/replay", "/v1/live/none/runs/last/replay", nil, anyMember},
	{"POST /v1/live-plan", "", api.LivePlanRequest{}, anyMember},
	{"POST /v1/measure", "", []string{}, anyMember},
	{"GET /v1/ca", "", nil, anyMember},
	{"POST /v1/certificates/renew", "", api.RenewRequest{Names: []string{"none"}}, anyMember},
	{"POST /v1/notifies/{name}/test", "/v1/notifies/none/test", nil, anyMember},
	{"DELETE /v1/notifies/{name}", "/v1/notifies/none", nil, anyMember},
	{"GET /v1/secrets", "", nil, anyMember},
	{"POST /v1/secrets/{name}", "/v1/secrets/none", api.SetSecretRequest{}, anyMember},
	{"POST /v1/secret-rollout", "", api.SecretRolloutRequest{Names: []string{"none"}}, anyMember},
	{"DELETE /v1/secrets/{name}", "/v1/secrets/none", nil, anyMember},
	{"POST /v1/secret-values", "", peerapi.SecretValuesRequest{Host: "h2"}, "host"},
	{"POST /v1/secret-keys", "", peerapi.SecretKeysRequest{}, ""}, // only another Raft server, with a voter's seal
	{"POST /v1/secret-keys/fetch", "", peerapi.FetchSecretKeys{}, "host handed-on-agent"},
	{"GET /v1/snapshot", "", nil, anyMember},
	{"GET /v1/snapshot/keys", "", nil, "operator local"},
	{"POST /v1/recover", "", api.QuorumRequest{Plan: true}, "handed-on operator local"},
	{"GET /v1/local/survey", "", nil, "host handed-on-agent"},
	{"POST /v1/restore", "", wire.RestoreRequest{}, anyMember},
	{"POST /v1/tokens", "", api.TokenRequest{Role: trust.RoleAgent}, anyMember},
	{"GET /v1/tokens", "", nil, "handed-on operator local"},
	{"DELETE /v1/tokens/{id}", "/v1/tokens/none", nil, "handed-on operator local"},
	{"GET /v1/operators/{id}", "", nil, anyMember},
	{"POST /v1/enrol", "", trust.JoinRequest{}, "host handed-on-agent"},
	{"POST /v1/init", "", api.InitRequest{}, anyMember},
	{"POST /v1/join", "", api.JoinRequest{}, anyMember},
	{"GET /v1/version", "", nil, anyMember},
	{"GET /v1/nats", "", nil, anyMember},
	{"POST /v1/leave", "", nil, "local"},
	{"GET /v1/local/status", "", nil, anyMember},
	{"GET /v1/prometheus", "", nil, anyMember},
	{"GET /v1/usage", "", nil, anyMember},
	{"GET /v1/local/usage", "", nil, anyMember},
	{"POST /v1/local/reflexes/try", "", peerapi.HostTrialRequest{TrialRequest: api.TrialRequest{Rules: []api.TrialRule{{}}}}, "host handed-on-agent"},
	{"POST /v1/local/inspect", "", peerapi.InspectRequest{}, "host handed-on-agent"},
	{"POST /v1/local/samples", "", peerapi.SampleRequest{}, "host handed-on-agent"},
	{"GET /v1/local/hosts", "", nil, anyMember},
	{"GET /v1/local/reach", "", nil, anyMember},
	{"POST /v1/local/apps/{app}/{verb}", "/v1/local/apps/none/stop", nil, "local"},
	{"GET /v1/events", "", nil, anyMember},
	{"GET /v1/local/events", "", nil, anyMember},
	{"POST /v1/local/events", "", api.EmitRequest{Name: "No Name"}, anyMember},
	{"GET /v1/why/{name}", "/v1/why/none", nil, anyMember},
	{"GET /v1/local/why", "/v1/local/why?about=app/none/", nil, anyMember},
	{"GET /v1/logs/{app}", "/v1/logs/none", nil, anyMember},
	{"GET /v1/runs/{app}", "/v1/runs/none", nil, anyMember},
	{"GET /v1/local/runs/{app}", "/v1/local/runs/none", nil, anyMember},
	{"GET /v1/requests/{app}", "/v1/requests/none", nil, anyMember},
	{"GET /v1/local/requests/{app}", "/v1/local/requests/none", nil, anyMember},
	{"GET /v1/local/logs/{app}", "/v1/local/logs/none", nil, anyMember},
	{"GET /v1/local/logs/{app}/{n}", "/v1/local/logs/none/0", nil, anyMember},
	{"POST /v1/exec/{app}", "/v1/exec/none", nil, "handed-on operator local"},
	{"POST /v1/local/exec/{app}/{n}", "/v1/local/exec/none/0", nil, "handed-on operator local"},
	{"POST /v1/one-offs/{app}", "/v1/one-offs/none", nil, "handed-on operator local"},
	{"POST /v1/one-offs/{app}/{host}/{id}", "/v1/one-offs/none/none/1", nil, "handed-on operator local"},
	{"POST /v1/local/one-offs/{app}/{id}", "/v1/local/one-offs/none/1", nil, "handed-on operator local"},
	{"POST /v1/one-off-ends", "", state.EndOneOff{Host: "h2"}, "host"},
	{"POST /v1/cp/{app}", "/v1/cp/none", nil, "handed-on operator local"},
	{"POST /v1/local/cp/{app}/{n}", "/v1/local/cp/none/0", nil, "handed-on operator local"},
	{"POST /v1/local/data/{id}/{what}", "/v1/local/data/1/list", nil, ""},      // only the host that a copy moves to
	{"POST /v1/local/mirrors/{app}/{id}", "/v1/local/mirrors/none/1", nil, ""}, // only the holder
	{"POST /v1/report", "", peerapi.Report{Host: "h2"}, "host"},
	{"POST /v1/report/changes", "", peerapi.ReportChanges{Host: "h2"}, "host"},
	{"GET /v1/names", "", nil, anyMember},
	{"GET /v1/local/services", "", nil, anyMember},
	{"GET /v1/local/endpoints/{app}", "/v1/local/endpoints/none", nil, anyMember},
	{"POST /v1/try", "", peerapi.TryRequest{}, "host"},
	{"POST /v1/try/link", "", peerapi.TryLinkRequest{}, "host"},
	{"POST /v1/duplicate", "", peerapi.Duplicate{Host: "h2"}, "host handed-on-agent"},
	{"POST /v1/lease", "", peerapi.LeaseRequest{Host: "h2"}, "host"},
	{"POST /v1/permit", "", peerapi.PermitRequest{Action: peerapi.ActRequest{Host: "h2"}}, "host"},
	{"GET /v1/slice", "/v1/slice?host=h2&era=0&index=0", nil, "host"},
	{"POST /v1/voter", "", peerapi.VoterRequest{Term: math.MaxUint64}, ""}, // only with a voter's seal
}

func TestEveryEndpointWithEveryCredential(t *testing.T) {
	hosts := startStar(t, 2)
	h1, h2 := hosts[0], hosts[1]
	authority, meshID := h1.authority(), memberOf(h1.agent).self.Identity.Peer().MeshID
	otherID := mesh.NewID()
	other, err := trust.NewAuthority(otherID, "test")
	if err != nil {
		t.Fatal(err)
	}
	base := "https://" + h1.addr()
	own := callAs(t, memberOf(h2.agent).self.Identity)
	creds := []credential{
		{name: "none", base: base, client: &http.Client{Transport: &http.Transport{
			TLSClientConfig: &tls.Config{InsecureSkipVerify: true, NextProtos: []string{trust.ALPNH2}}, ForceAttemptHTTP2: true,
		}}},
		{name: "other mesh", base: base, client: callAs(t, signed(t, other, otherID, trust.RoleAgent, "h2"))},
		{name: "removed", base: base, client: callAs(t, signed(t, authority, meshID, trust.RoleAgent, "gone"))},
		{name: "namesake", base: base, client: callAs(t, signed(t, authority, meshID, trust.RoleAgent, "h2"))},
		{name: "host for removed", base: base, client: own, via: "agent/gone"},
		{name: "host", base: base, client: own},
		{name: "handed-on", base: base, client: own, via: "local"},
		{name: "handed-on-agent", base: base, client: own, via: "agent/h1"},
		{name: "operator", base: base, client: callAs(t, signed(t, authority, meshID, trust.RoleOperator, "ann"))},
		{name: "operator as host", base: base, client: callAs(t, signed(t, authority, meshID, trust.RoleOperator, "h2")), via: "agent/h2"},
		{name: "local", base: "http://agent", client: socketClient(t, h1)},
	}
	// The leader's view of its hosts must not depend on the order of the calls.
	awaitVoters(t, h1, 1)
	for _, e := range endpoints {
		if e.route == "POST /v1/enrol" {
			e.body = aJoin(t, h1) // without a good token every answer would be denied
		}
		method, path, _ := strings.Cut(e.route, " ")
		if e.path != "" {
			path = e.path
		}
		if e.route == "GET /v1/operators/{id}" { // an unknown token would be denied
			path = "/v1/operators/" + h1.token(t, operatorToken("bob", topology.CanRead)).ID
		}
		for _, c := range creds {
			if e.route == "POST /v1/leave" && c.name == "local" {
				continue // the host would leave; TestLeaveRequestOfAHostReachesTheLeader covers that
			}
			status, code := c.call(t, method, path, e.body)
			want := api.CodeDenied
			switch c.name {
			case "none", "other mesh":
				want = "refused"
			case "removed", "namesake", "host for removed":
				want = api.CodeRemoved
			default:
				may := " " + e.who + " "
				if strings.Contains(may, " "+c.name+" ") || e.who == anyMember {
					want = ""
				}
			}
			if code == forbidden && want != "" {
				continue
			}
			refused := code == forbidden || code == "refused" || code == api.CodeRemoved || code == api.CodeDenied
			if want == "" && refused || want != "" && code != want {
				t.Errorf("%s as %s: status %d, code %q, want %q", e.route, c.name, status, code, want)
			}
		}
	}
}

// aJoin is a join with a good token and no key.
func aJoin(t *testing.T, h *host) trust.JoinRequest {
	t.Helper()
	var made api.Token
	if err := h.Post(t.Context(), "/v1/tokens", nil, api.TokenRequest{}, &made); err != nil {
		t.Fatal(err)
	}
	token, err := trust.ParseToken(made.Token)
	if err != nil {
		t.Fatal(err)
	}
	return trust.JoinRequest{TokenID: token.ID, Secret: token.Secret, Host: "x", HostID: "x"}
}

// TestReportWithUnknownFieldsIsAccepted: a host that was upgraded before the leader sends unknown fields in
// its reports.
func TestReportWithUnknownFieldsIsAccepted(t *testing.T) {
	h := startHost(t, "h1", nil)
	h.init(t)
	body := struct {
		peerapi.Report
		Later string `json:"of_a_later_release"`
	}{peerapi.Report{Host: "h1"}, "news"}
	own := credential{name: "host", base: "https://" + h.addr(), client: callAs(t, memberOf(h.agent).self.Identity)}
	waittest.For(t, "report taken", func() error {
		if status, code := own.call(t, http.MethodPost, "/v1/report", body); status != http.StatusOK {
			return fmt.Errorf("status %d, code %q", status, code)
		}
		return nil
	})
}

func TestAccessMatrixCoversEveryRoute(t *testing.T) {
	src, err := os.ReadFile("internal/server/routes.go")
	if err != nil {
		t.Fatal(err)
	}
	known := map[string]bool{}
	for _, e := range endpoints {
		known[e.route] = true
	}
	routed := regexp.MustCompile(`HandleFunc\("([^"]+)"`).FindAllStringSubmatch(string(src), -1)
	for _, m := range routed {
		if !known[m[1]] {
			t.Errorf("%s is in no test of who may call it", m[1])
		}
	}
	if len(routed) != len(endpoints) {
		t.Errorf("%d routes, %d in the matrix", len(routed), len(endpoints))
	}
}

// TestJoinTokenCannotImpersonateAnotherHost: host ids travel in gossip, so they prove nothing.
func TestJoinTokenCannotImpersonateAnotherHost(t *testing.T) {
	h1 := startHost(t, "h1", nil)
	token, err := trust.ParseToken(h1.init(t))
	if err != nil {
		t.Fatal(err)
	}
	csr, _, err := trust.NewCSR("h1")
	if err != nil {
		t.Fatal(err)
	}
	req := trust.JoinRequest{Host: "h1", HostID: memberOf(h1.agent).self.ID(), CSR: csr}
	if _, err := trust.Join(t.Context(), h1.addr(), token, req); err == nil || !strings.Contains(err.Error(), "not that of its key") {
		t.Errorf("a token and a host's id are enough to become that host: %v", err)
	}
}

// TestStaleLeaderCannotStopARaftServer: a server that has lost contact may count in a
// quorum that an older leader does not know of.
func TestStaleLeaderCannotStopARaftServer(t *testing.T) {
	h := startHost(t, "h1", nil)
	h.init(t)
	slot := memberOf(h.agent).raft
	term := slot.Node().Term()
	if err := slot.StopAndWipe(t.Context(), term-1); err == nil || slot.Node() == nil {
		t.Errorf("ended: %v", err)
	}
}

func TestRemovedHostIsTurnedAwayAndCanLeave(t *testing.T) {
	hosts := startStar(t, 2)
	h1, h2 := hosts[0], hosts[1]
	// Keep h2 from accepting its final assignments: it would leave by itself and end its agent.
	held := memberOf(h2.agent).assignments
	held.mu.Lock()
	defer held.mu.Unlock()
	s := memberOf(h1.agent)
	res, err := s.raft.Node().Apply(t.Context(), state.Command{RemoveHost: &state.RemoveHost{Name: "h2", ID: memberOf(h2.agent).self.ID()}})
	if err != nil || res.Err != nil {
		t.Fatal(err, res.Err)
	}
	err = h2.Get(t.Context(), "/v1/hosts", nil, nil)
	if api.CodeOf(err) != api.CodeRemoved {
		t.Errorf("a removed host reads: %v", err)
	}
	if conn, err := memberOf(h2.agent).connections.Dial(t.Context(), h1.addr(), trust.ALPNRaft); err == nil {
		conn.SetDeadline(time.Now().Add(5 * time.Second))
		if _, err := conn.Read(make([]byte, 1)); err == nil || os.IsTimeout(err) {
			t.Errorf("a removed host's raft connection stays open: %v", err)
		}
		conn.Close()
	}
	if err := h2.Post(t.Context(), "/v1/leave", nil, nil, nil); err != nil {
		t.Errorf("a removed host cannot leave: %v", err)
	}
}
