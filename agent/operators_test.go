package agent

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"os/user"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
	"github.com/ganglion-mesh/ganglion/internal/trust"
	"github.com/ganglion-mesh/ganglion/internal/wire"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
)

func operatorToken(name string, can topology.Can, apps ...string) api.TokenRequest {
	return api.TokenRequest{Role: trust.RoleOperator, Name: name, Can: can, Apps: apps}
}

// unconfinedToken returns the request for a token that can write some apps, and give them rights on a host.
func unconfinedToken(name string, apps ...string) api.TokenRequest {
	req := operatorToken(name, topology.CanWrite, apps...)
	req.Unconfined = true
	return req
}

func (h *host) token(t *testing.T, req api.TokenRequest) trust.Token {
	t.Helper()
	var made api.Token
	if err := h.Post(t.Context(), "/v1/tokens", nil, req, &made); err != nil {
		t.Fatal(err)
	}
	token, err := trust.ParseToken(made.Token)
	if err != nil {
		t.Fatal(err)
	}
	return token
}

// operator is the holder of a token, after a login.
type operator struct {
	token trust.Token
	id    *trust.Identity
}

// login makes a token at h, and trades it there.
func (h *host) login(t *testing.T, req api.TokenRequest) operator {
	t.Helper()
	token := h.token(t, req)
	csr, key, err := trust.NewCSR("laptop")
	if err != nil {
		t.Fatal(err)
	}
	resp, err := trust.Login(t.Context(), h.addr(), token, csr)
	if err != nil || len(resp.GossipKey)+len(resp.Seeds) > 0 {
		t.Fatalf("login: %v; gossip key of %d bytes, seeds %v", err, len(resp.GossipKey), resp.Seeds)
	}
	id, err := trust.NewIdentity(trust.Credentials{MeshID: resp.MeshID, Role: resp.Role, Host: token.ID, CertPEM: resp.Cert, KeyPEM: key, CAPEM: resp.CA})
	if err != nil {
		t.Fatal(err)
	}
	return operator{token, id}
}

func (o operator) at(t *testing.T, h *host) *wire.Client {
	t.Helper()
	c, err := wire.Dial("https://"+h.addr(), o.id.ClientTLS(trust.ALPNH2))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.CloseIdle)
	return c
}

// startStar starts a mesh of n hosts whose first is the only voter.
func startStar(t *testing.T, n int) []*host {
	t.Helper()
	hosts := []*host{startHost(t, "h1", slicePorts(0))}
	join := api.JoinRequest{Token: hosts[0].init(t), Seeds: []string{hosts[0].addr()}}
	for i := 1; i < n; i++ {
		h := startHost(t, fmt.Sprintf("h%d", i+1), func(c *Config) { slicePorts(i)(c); c.Voter = "never" })
		if err := h.Post(t.Context(), "/v1/join", nil, join, nil); err != nil {
			t.Fatal(err)
		}
		hosts = append(hosts, h)
	}
	for _, h := range hosts {
		waittest.For(t, h.cfg.Name+" knows all, and has reported", func() error {
			_, reported := memberOf(hosts[0].agent).leader.Reports().Of(h.cfg.Name, time.Now()).LastKnown()
			if !reported || len(memberOf(h.agent).pool.Members()) < n {
				return errors.New("not yet")
			}
			return nil
		})
	}
	return hosts
}

// withReflex returns an app with one copy and one reflex.
func withReflex(name string, act intent.Action) intent.App {
	app := sleeper(name, 1)
	app.Reflexes = []intent.Reflex{
		{Name: name + "-rule", When: "app.restarts > 1000", Limit: "1/30m", Cooldown: intent.Duration(10 * time.Minute), Act: []intent.Action{act}},
	}
	return app
}

// TestAppScopedTokenIsLimitedOnForwardedRequests sends every request to a host that is no voter, so that each is forwarded
// to the leader or fanned out.
func TestAppScopedTokenIsLimitedOnForwardedRequests(t *testing.T) {
	t.Parallel()
	hosts := startStar(t, 2)
	h1, h2 := hosts[0], hosts[1]
	rule := intent.Reflex{Name: "hidden-rule", When: "host.cpu.busy_ratio > 0.99", Mode: "observe", Act: []intent.Action{{Op: "emit", Target: "hot"}}}
	restart := intent.Action{Op: "restart"}
	own, other := withReflex("web", restart), withReflex("hidden", restart)
	own.Count, other.Count, own.PerHost, other.PerHost = nil, nil, true, true
	all := api.ApplyRequest{Set: "all", Intents: intent.Intents{Apps: []intent.App{own, other}, Reflexes: []intent.Reflex{rule}}}
	if err := h2.Post(t.Context(), "/v1/apply", nil, all, nil); err != nil {
		t.Fatal(err)
	}
	h1.awaitReady(t, "web", 2)
	h1.awaitReady(t, "hidden", 2)
	if err := h2.Post(t.Context(), "/v1/freeze", nil, api.FreezeRequest{Apps: []string{"hidden"}}, nil); err != nil {
		t.Fatal(err)
	}
	ann := h2.login(t, operatorToken("ann", topology.CanWrite, "web", "hid")).at(t, h2)
	t.Run("sees no other app", func(t *testing.T) { checkSeesOnlyWeb(t, h2, ann) })
	t.Run("declares no more", func(t *testing.T) { checkDeclaresOnlyWeb(t, ann) })
	t.Run("is named", func(t *testing.T) { checkChangesAreNamed(t, h2, ann, own) })
}

func readAll(ctx context.Context, c *wire.Client, target string) (string, error) {
	path, query, _ := strings.Cut(target, "?")
	q, _ := url.ParseQuery(query)
	var text bytes.Buffer
	err := c.Stream(ctx, path, q, func(line []byte) bool {
		text.Write(append(line, '\n'))
		return true
	})
	return text.String(), err
}

func checkSeesOnlyWeb(t *testing.T, h *host, ann *wire.Client) {
	for path, showsWeb := range map[string]bool{
		"/v1/status": true, "/v1/local/status": true, "/v1/intents": true, "/v1/intents?set=all": true, "/v1/sets": true, "/v1/reflexes": true,
		"/v1/local/reflexes": true, "/v1/usage": true, "/v1/local/usage": true, "/v1/events": true, "/v1/local/events": true,
		"/v1/reflexes/hosts": true, "/v1/local/freeze": false, "/v1/mesh": false,
	} {
		waittest.For(t, "root sees the other app in "+path, func() error {
			if text, err := readAll(t.Context(), h.Client, path); err != nil || !strings.Contains(text, "hidden") {
				return fmt.Errorf("%v: %s", err, text)
			}
			return nil
		})
		text, err := readAll(t.Context(), ann, path)
		if err != nil || strings.Contains(text, "hidden") || showsWeb && !strings.Contains(text, "web") {
			t.Errorf("%s: %v: %s", path, err, text)
		}
	}
	for _, path := range []string{
		"/v1/status?app=hidden", "/v1/intents?name=hidden", "/v1/intents?name=reflex/hidden-rule",
		"/v1/why/hidden", "/v1/why/h1", "/v1/logs/hidden", "/v1/logs/web2", "/v1/logs/web?also=hidden",
	} {
		if text, err := readAll(t.Context(), ann, path); api.CodeOf(err) != api.CodeDenied {
			t.Errorf("%s: %v: %s", path, err, text)
		}
	}
	followed := ""
	err := ann.Stream(t.Context(), "/v1/events", url.Values{"follow": {"true"}, "since": {"1h"}}, func(line []byte) bool {
		followed += string(line)
		return strings.Count(followed, "dev.ganglion.app.ready") < 2
	})
	if err != nil || strings.Contains(followed, "hidden") || strings.Contains(followed, "dev.ganglion.host.") {
		t.Errorf("followed events: %v: %s", err, followed)
	}
}

func checkDeclaresOnlyWeb(t *testing.T, ann *wire.Client) {
	apps := func(apps ...intent.App) api.ApplyRequest {
		return api.ApplyRequest{Intents: intent.Intents{Apps: apps}}
	}
	for name, req := range map[string]api.ApplyRequest{
		"another app":   apps(sleeper("web", 1), sleeper("hidden", 1)),
		"a longer name": apps(sleeper("web2", 1)),
		"prune":         {Set: "all", Prune: true, Intents: apps(sleeper("web", 1)).Intents},
		"a reflex of the mesh": {
			Intents: intent.Intents{Reflexes: []intent.Reflex{{Name: "web", When: "host.cpu.busy_ratio > 0.99", Act: []intent.Action{{Op: "emit", Target: "hot"}}}}},
		},
		"an eviction":           apps(withReflex("web", intent.Action{Op: "evict"})),
		"a command on the host": apps(withReflex("web", intent.Action{Op: "run", Target: "/bin/true"})),
	} {
		for _, path := range []string{"/v1/plan", "/v1/apply"} {
			if err := ann.Post(t.Context(), path, nil, req, nil); api.CodeOf(err) != api.CodeDenied {
				t.Errorf("%s of %s: %v", path, name, err)
			}
		}
	}
	if err := ann.Post(t.Context(), "/v1/plan", nil, api.ApplyRequest{Lose: []string{"h2"}}, nil); api.CodeOf(err) != api.CodeDenied {
		t.Errorf("plan the loss of a host: %v", err)
	}
}

func checkChangesAreNamed(t *testing.T, h *host, ann *wire.Client, app intent.App) {
	me, err := user.Current()
	if err != nil {
		t.Fatal(err)
	}
	local := "local/" + me.Username + "@" + h.cfg.Name
	app.Run.Env = map[string]string{"V": "2"}
	var history []api.AppVersion
	err = errors.Join(
		ann.Post(t.Context(), "/v1/apply", nil, api.ApplyRequest{Intents: intent.Intents{Apps: []intent.App{app}}}, nil),
		ann.Get(t.Context(), "/v1/apps/web/history", nil, &history),
		h.Post(t.Context(), "/v1/thaw", nil, api.ThawRequest{}, nil),
		h.Post(t.Context(), "/v1/hosts/h2/drain", nil, nil, nil),
		h.Post(t.Context(), "/v1/hosts/h2/undrain", nil, nil, nil))
	if err != nil || len(history) != 2 || history[0].By != "operator/ann" || history[1].By != local {
		t.Fatalf("%v; history %+v", err, history)
	}
	for path, want := range map[string]string{
		"/v1/why/web":                          `"by":"operator/ann"`,
		"/v1/events?filter=intent.web.applied": `"by":"operator/ann"`,
		"/v1/events?filter=mesh.tokens.*":      `for operator ann (write hid, web (confined)), 1 of 1 uses`,
		"/v1/events?filter=host.h2.joined":     `"by":"token/`,
		"/v1/events?filter=host.h2.undrained":  `"by":"` + local,
		"/v1/events?filter=freeze.*.frozen":    `"user":"` + local,
		"/v1/events?filter=freeze.*.thawed":    `"user":"` + local,
	} {
		waittest.For(t, want+" in "+path, func() error {
			if text, err := readAll(t.Context(), h.Client, path); err != nil || !strings.Contains(text, want) {
				return fmt.Errorf("%v: %s", err, text)
			}
			return nil
		})
	}
}

// joinWith sends the join of a new key under a name, and returns a function that repeats it.
func joinWith(t *testing.T, h *host, token trust.Token, name string) func() error {
	t.Helper()
	csr, _, err := trust.NewCSR(name)
	if err != nil {
		t.Fatal(err)
	}
	id, err := mesh.CSRID(csr)
	if err != nil {
		t.Fatal(err)
	}
	return func() error {
		_, err := trust.Join(t.Context(), h.addr(), token, trust.JoinRequest{Host: name, HostID: id, CSR: csr})
		return err
	}
}

func refusedWith(t *testing.T, what string, err error, want string) {
	t.Helper()
	if refused, ok := errors.AsType[*trust.JoinRefused](err); !ok || refused.Retry || !strings.Contains(refused.Why, want) {
		t.Errorf("%s: %v, want a final refusal with %q", what, err, want)
	}
}

func TestTokenExpiryAndUseLimits(t *testing.T) {
	t.Parallel()
	h := startStar(t, 1)[0]
	brief := h.token(t, api.TokenRequest{TTL: "1s"})

	once := h.token(t, api.TokenRequest{Uses: 1})
	joins, errs := make([]func() error, 8), make([]error, 8)
	var racing sync.WaitGroup
	for i := range joins {
		joins[i] = joinWith(t, h, once, fmt.Sprintf("racer%d", i))
		racing.Go(func() { errs[i] = joins[i]() })
	}
	racing.Wait()
	winner := slices.Index(errs, nil)
	for i, err := range errs {
		if i != winner {
			refusedWith(t, "a join that lost", err, "used up")
		}
	}
	if winner < 0 || joins[winner]() != nil {
		t.Errorf("join %d has won, and cannot be repeated", winner)
	}

	named := h.token(t, api.TokenRequest{Host: "db1"})
	refusedWith(t, "another name", joinWith(t, h, named, "db2")(), "is for host db1")
	if err := errors.Join(joinWith(t, h, named, "db1")(), h.Delete(t.Context(), "/v1/tokens/"+named.ID, nil)); err != nil {
		t.Error(err)
	}
	refusedWith(t, "a revoked token", joinWith(t, h, named, "db1")(), "revoked")

	ann := h.login(t, operatorToken("ann", topology.CanWrite))
	csr, _, _ := trust.NewCSR("thief")
	_, err := trust.Login(t.Context(), h.addr(), ann.token, csr)
	refusedWith(t, "a second login", err, "used up")
	_, err = trust.Login(t.Context(), h.addr(), h.token(t, api.TokenRequest{}), csr)
	refusedWith(t, "a login with a join token", err, "is for hosts")
	refusedWith(t, "a join with an operator's token", joinWith(t, h, h.token(t, operatorToken("bob", topology.CanWrite)), "h9")(), "admits no host")

	req := operatorToken("eve", topology.CanRead)
	req.TTL = "3s"
	err = h.login(t, req).at(t, h).Stream(t.Context(), "/v1/events", url.Values{"follow": {"true"}}, func([]byte) bool { return true })
	if api.CodeOf(err) != api.CodeDenied || !strings.Contains(err.Error(), "expired") {
		t.Errorf("a stream whose token expires: %v", err)
	}
	refusedWith(t, "an expired token", joinWith(t, h, brief, "late")(), "expired")
	checkEndedTokensGo(t, h, brief.ID, once.ID)
}

func checkEndedTokensGo(t *testing.T, h *host, expired, usedUp string) {
	h.token(t, api.TokenRequest{TTL: api.TTLNever})
	var list []api.TokenInfo
	if err := h.Get(t.Context(), "/v1/tokens", nil, &list); err != nil {
		t.Fatal(err)
	}
	text, _ := json.Marshal(list)
	first, last := list[0], list[len(list)-1]
	if first.Expires == nil || first.Expires.Sub(first.Created).Round(time.Minute) != peerapi.JoinTokenTTL || last.Expires != nil {
		t.Errorf("the token of init must last a day, and the last one for ever: %s", text)
	}
	if bytes.Contains(text, []byte(expired)) || list[1].ID != usedUp || list[1].State != api.TokenUsedUp || list[1].Used != 1 {
		t.Errorf("%s has expired and %s is used up: %s", expired, usedUp, text)
	}
}

// TestOperatorCanListHostsAfterQuorumLoss: one of three voters is left.
func TestOperatorCanListHostsAfterQuorumLoss(t *testing.T) {
	t.Parallel()
	hosts := startMesh(t, 3)
	h := hosts[2]
	awaitVoters(t, hosts[0], 3)
	ann := h.login(t, operatorToken("ann", topology.CanRead))
	node := memberOf(h.agent).raft.Node()
	waittest.For(t, "the token at the last voter", func() error {
		if _, ok := node.State().Token(ann.token.ID); !ok {
			return errors.New("not yet")
		}
		return nil
	})
	hosts[1].stop(t)
	hosts[0].stop(t)
	waittest.For(t, "no leader", func() error {
		if at := node.Status().LeaderAddr; at != "" {
			return errors.New(at + " leads")
		}
		return nil
	})
	if text, err := readAll(t.Context(), ann.at(t, h), "/v1/local/hosts"); err != nil || !strings.Contains(text, "h3") {
		t.Errorf("read hosts: %q, %v", text, err)
	}
}
