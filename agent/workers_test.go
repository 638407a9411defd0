package agent

import (
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/eventlog"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
	"github.com/ganglion-mesh/ganglion/internal/trust"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
)

// addWorker joins a new worker through h, which leads. slice is as in slicePorts.
func (h *host) addWorker(t *testing.T, name string, slice int) *host {
	t.Helper()
	w := startHost(t, name, slicePorts(slice))
	token := h.token(t, api.TokenRequest{Role: trust.RoleWorker})
	if err := w.Post(t.Context(), "/v1/join", nil, api.JoinRequest{Token: token.String(), Seeds: []string{h.addr()}}, nil); err != nil {
		t.Fatal(err)
	}
	waittest.Until(t, name+" has reported", func() bool {
		m := memberOf(h.agent)
		_, reported := m.leader.Reports().Of(name, time.Now()).LastKnown()
		_, gossips := gossip.Find(m.pool.Members(), name)
		return reported && gossips
	})
	return w
}

func TestWorkerHostHasRestrictedAccess(t *testing.T) {
	t.Parallel()
	h1 := startStar(t, 1)[0]
	w1, w2 := h1.addWorker(t, "w1", 1), h1.addWorker(t, "w2", 2)
	own, ownDigest := makePackage(t, map[string]string{"run": "#!/bin/sh\necho begun\nexec sleep 1000\n"})
	other, otherDigest := makePackage(t, map[string]string{"run": "#!/bin/sh\nexec sleep 1001\n"})
	if spread := h1.push(t, other, otherDigest); len(spread.Hosts) != 1 {
		t.Errorf("a package was spread to %v", spread.Hosts)
	}
	h1.push(t, own, ownDigest)
	web, db := packaged("web", 1, ownDigest), packaged("db", 1, otherDigest)
	web.Place.Host, db.Place.Host = "w1", "h1"
	h1.apply(t, web, db)
	h1.awaitReady(t, "web", 1)
	h1.awaitReady(t, "db", 1)
	links := memberOf(w1.agent).connections

	t.Run("others reach its copies", func(t *testing.T) {
		ann := h1.login(t, operatorToken("ann", topology.CanWrite, "web"))
		if res := (&host{Client: ann.at(t, h1)}).exec(t, "web", "", "typed", shell("cat")); res.out != "typed" {
			t.Errorf("exec: %+v", res)
		}
		waittest.For(t, "logs, events and why", func() error {
			var logs string
			var why api.Why
			err := errors.Join(h1.Get(t.Context(), "/v1/why/web", nil, &why), h1.Stream(t.Context(), "/v1/logs/web", nil, func(line []byte) bool {
				logs += string(line)
				return true
			}))
			if story := eventsOf(t, h1, "app.web.*.exec"); err != nil || !strings.Contains(logs, "begun") ||
				len(why.Missing) > 0 || !strings.Contains(story, "operator/ann") {
				return fmt.Errorf("%v; logs %q, events %q, missing %v", err, logs, story, why.Missing)
			}
			return nil
		})
		if err := ann.at(t, w1).Get(t.Context(), "/v1/version", nil, nil); !strings.Contains(fmt.Sprint(err), "is a worker") {
			t.Errorf("an operator at a worker: %v", err)
		}
	})

	t.Run("it reads only its own", func(t *testing.T) {
		leader := links.Client(h1.addr())
		var hosts []api.Host
		var st topology.AppStatus
		if err := leader.Get(t.Context(), "/v1/hosts", nil, &hosts); err != nil || len(hosts) != 1 || hosts[0].Name != "w1" {
			t.Errorf("hosts: %+v, %v", hosts, err)
		}
		if err := leader.Get(t.Context(), "/v1/status", url.Values{"app": {"db"}}, &st); err != nil || st.Version != "" || st.Copies != nil {
			t.Errorf("status: %+v, %v", st, err)
		}
		for _, path := range []string{"/v1/status", "/v1/artifacts/" + otherDigest, "/v1/local/artifacts/" + otherDigest} {
			if err := leader.Get(t.Context(), path, nil, nil); api.CodeOf(err) != api.CodeDenied {
				t.Errorf("%s: %v", path, err)
			}
		}
	})

	t.Run("it speaks for nobody else", func(t *testing.T) {
		for _, via := range []string{"local", "operator/ann", "agent/h1", "worker/w2"} {
			c := credential{name: "worker", base: "https://" + h1.addr(), client: callAs(t, memberOf(w1.agent).self.Identity), via: via}
			for path, body := range map[string]any{"/v1/tokens": api.TokenRequest{}, "/v1/hosts/w2/drain": nil, "/v1/lease": peerapi.LeaseRequest{Host: "w2"}} {
				if _, code := c.call(t, http.MethodPost, path, body); code != api.CodeDenied {
					t.Errorf("%s for %s: %q", path, via, code)
				}
			}
		}
		permit := peerapi.PermitRequest{Key: "k", Action: peerapi.ActRequest{Host: "w1", Op: "drain_self", Why: "operator/ann"}}
		if err := links.Client(h1.addr()).Post(t.Context(), "/v1/permit", nil, permit, nil); api.CodeOf(err) != api.CodeInvalid {
			t.Errorf("a permit in an operator's name: %v", err)
		}
		second, _ := gossip.Find(memberOf(h1.agent).pool.Members(), "w2")
		if err := links.ClientForMember(second).Post(t.Context(), "/v1/lease", nil, peerapi.LeaseRequest{Host: "w2"}, nil); api.CodeOf(err) != api.CodeDenied {
			t.Errorf("through another worker: %v", err)
		}
	})

	t.Run("it is taken for no other host", func(t *testing.T) {
		m := memberOf(h1.agent)
		if err := m.connections.Client(w1.addr()).Get(t.Context(), "/v1/version", nil, nil); !strings.Contains(fmt.Sprint(err), "is a worker") {
			t.Errorf("as a voter: %v", err)
		}
		claimed := gossip.Member{Name: "w2", Tags: map[string]string{mesh.TagWorker: "1", mesh.TagMesh: w1.addr(), mesh.TagHostID: memberOf(w1.agent).self.ID()}}
		if err := m.connections.ClientForMember(claimed).Get(t.Context(), "/v1/version", nil, nil); !strings.Contains(fmt.Sprint(err), "another host answers") {
			t.Errorf("as another worker: %v", err)
		}
		token := h1.token(t, api.TokenRequest{Role: trust.RoleWorker})
		if err := joinWith(t, h1, token, "h1")(); !strings.Contains(fmt.Sprint(err), "already") {
			t.Errorf("join under the name of a host: %v", err)
		}
		if err := joinWith(t, w1, token, "w3")(); !errors.Is(err, trust.ErrWorker) {
			t.Errorf("join through a worker: %v", err)
		}
	})

	t.Run("it hears only what senses select", func(t *testing.T) {
		m := memberOf(h1.agent)
		nc, err := nats.Connect(m.events.nats.URLs()[0], nats.Secure(memberOf(w1.agent).self.Identity.ClientTLS()), nats.PermissionErrOnSubscribe(true),
			nats.ErrorHandler(func(*nats.Conn, *nats.Subscription, error) {}))
		if err != nil {
			t.Fatal(err)
		}
		defer nc.Close()
		all, _ := nc.SubscribeSync("ganglion.>")
		if _, err := all.NextMsg(time.Minute); !errors.Is(err, nats.ErrPermissionViolation) {
			t.Errorf("subscribe to all: %v", err)
		}
		if url := memberOf(w1.agent).events.nats.LocalURL(); url != "" {
			t.Errorf("programs of the worker subscribe at %s", url)
		}
		h1.sense(t, "sense.count > 0", intent.Sense{Name: "execs", Events: []string{"app.web.*.exec"}})
		waittest.Until(t, "w2 has heard an event of w1", func() bool {
			h1.exec(t, "web", "", "", shell("true"))
			return eventsOf(t, h1, "reflex.of-execs.w2.fired") != ""
		})
	})

	t.Run("a script on it emits under its name", func(t *testing.T) {
		h1.sense(t, "sense.subject == 'user.done.w1.emitted'", intent.Sense{Name: "done", Events: []string{"user.done.>"}})
		waittest.Until(t, "h1 has heard w1", func() bool {
			if err := w1.Post(t.Context(), "/v1/local/events", nil, api.EmitRequest{Name: "done"}, nil); err != nil {
				t.Fatal(err)
			}
			return eventsOf(t, h1, "reflex.of-done.h1.fired") != ""
		})
	})

	t.Run("its events about other hosts are not shown", func(t *testing.T) {
		for _, name := range []string{"h1", "w1"} {
			memberOf(w1.agent).events.emit(eventlog.New(eventlog.HostSubject(name), events.HostSuspect{Reason: "said of " + name}))
		}
		var story string
		waittest.Until(t, "the event about itself", func() bool {
			story = eventsOf(t, h1, "host.*.suspect")
			return strings.Contains(story, "said of w1")
		})
		if strings.Contains(story, "said of h1") {
			t.Error(story)
		}
	})

	t.Run("its socket", func(t *testing.T) {
		var local []topology.AppStatus
		if err := w1.Get(t.Context(), "/v1/local/status", nil, &local); err != nil || len(local) != 1 {
			t.Errorf("local status: %+v, %v", local, err)
		}
		for _, path := range []string{"/v1/apply", "/v1/freeze", "/v1/tokens"} {
			if err := w1.Post(t.Context(), path, nil, struct{}{}, nil); api.CodeOf(err) != api.CodeDenied || !strings.Contains(err.Error(), "--local") {
				t.Errorf("%s: %v", path, err)
			}
		}
	})

	if out, err := h1.removeOnce(t, "w2", true); err != nil || !out.Done {
		t.Fatalf("remove --force of a worker that answers: %+v, %v", out, err)
	}
	w2.forgotten(t)
}

func TestHostRemovalListsAffectedTokens(t *testing.T) {
	t.Parallel()
	hosts := startStar(t, 2)
	made := hosts[1].token(t, operatorToken("ann", topology.CanRead))
	out, err := hosts[0].remove(t, "h2", false)
	if err != nil || len(out.Tokens) != 1 || out.Tokens[0].ID != made.ID {
		t.Errorf("the removal names %+v, want only %s: %v", out.Tokens, made.ID, err)
	}
}
