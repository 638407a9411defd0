// Package user is compiled in a module of its own, so it cannot import ganglion's internal packages.
package user

import (
	"errors"
	"flag"
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"aead.dev/minisign"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/events"
)

var image = flag.String("image", "", "the archive of the image static")

const boxed = `app "boxed" {
  run {
    image = %q
    env   = { PORT = "${port.http}", WORD = "from-the-image" }
  }
  port "http" {}
  check "tcp" {}
  volume "data" { path = "/data" }
  update { healthy_for = "200ms" }
}`

const site = `app "site" {
  run {
    artifact = "./site"
    command  = ["./run"]
  }
  port "http" {}
  check "http" {}
  restart { limit = 1 }
  update { healthy_for = "200ms" }
}`

func TestGoClientDeploysAnImageAndASignedPackage(t *testing.T) {
	t.Chdir(t.TempDir())
	mesh, err := client.Connect(t.Context(), client.Config{})
	u := user{t, mesh}
	u.check(err)
	defer mesh.Close()

	_, err = u.deploy(fmt.Sprintf(boxed, *image))
	u.check(err)
	u.wantAnswer("boxed", "from-the-image")

	key := u.requireSignatures()
	u.writeSite("first page", "echo site begins; exec python3 -m http.server $PORT_HTTP")
	if _, err := u.deploy(site); api.CodeOf(err) != api.CodeRejected {
		t.Fatalf("apply without a signature: %v, with the code %s", err, api.CodeOf(err))
	}
	u.signSite(key)
	if p, err := mesh.Plan(t.Context(), u.load(site), client.WhatIf{}); err != nil || len(p.Changes) != 1 || len(p.Refused) != 0 {
		t.Fatalf("plan: %+v, %v", p, err)
	}
	if _, err := mesh.Status(t.Context(), "site"); api.CodeOf(err) != api.CodeNotFound {
		t.Fatalf("status after a refusal and a plan: %v", err)
	}
	good, err := u.deploy(site)
	u.check(err)
	u.wantAnswer("site", "first page")
	u.awaitOutput("site", "site begins")

	u.writeSite("second page", "exit 3")
	u.signSite(key)
	bad, err := u.deploy(site)
	failure, ok := errors.AsType[*client.ChangeError](err)
	if !ok || failure.Outcome != client.OutcomeRolledBack {
		t.Fatalf("apply a version that exits: %v (%#v), want a rollback", err, err)
	}
	if st := failure.App; st.Version != good["site"] || st.Rollout.Failed != bad["site"] || st.FailedCopy == "" {
		t.Errorf("the status in the error is %+v, want a rollback from %v to %v", st, bad, good)
	}
	u.wantAnswer("site", "first page")
	if e := u.awaitRollback(); e.Version != bad["site"] || e.To != good["site"] {
		t.Errorf("the event is %+v, want a rollback from %v to %v", e, bad, good)
	}
}

type user struct {
	*testing.T
	mesh *client.Client
}

func (u user) check(err error) {
	u.Helper()
	if err != nil {
		u.Fatal(err)
	}
}

func (u user) load(hcl string) client.Declaration {
	u.check(os.WriteFile("app.hcl", []byte(hcl), 0o644))
	d, err := u.mesh.Load(u.Context(), "app.hcl")
	u.check(err)
	return d
}

func (u user) deploy(hcl string) (versions map[string]string, err error) {
	change, err := u.mesh.Apply(u.Context(), u.load(hcl))
	if err != nil {
		return nil, err
	}
	_, err = change.Wait(u.Context(), 0)
	return change.Response.Versions, err
}

func (u user) requireSignatures() minisign.PrivateKey {
	public, private, err := minisign.GenerateKey(nil)
	u.check(err)
	_, err = u.mesh.Trust(u.Context(), api.TrustRequest{Name: "release", Key: public.String()})
	u.check(err)
	u.check(u.mesh.SetSigning(u.Context(), api.SigningRequest{Required: true}))
	return private
}

func (u user) writeSite(page, script string) {
	u.check(os.MkdirAll("site", 0o755))
	u.check(os.WriteFile("site/index.html", []byte(page), 0o644))
	u.check(os.WriteFile("site/run", []byte("#!/bin/sh\n"+script+"\n"), 0o755))
}

// signSite signs the directory's digest. It pushes nothing, so Apply has to.
func (u user) signSite(key minisign.PrivateKey) {
	dep, err := u.mesh.Prepare(u.Context(), u.load(site))
	u.check(err)
	defer dep.Close()
	u.check(os.WriteFile("site.minisig", minisign.Sign(key, []byte(dep.Intents().Apps[0].Run.Artifact)), 0o644))
}

// wantAnswer sends one request and no retry: the app must answer once Wait has returned.
func (u user) wantAnswer(app, want string) {
	u.Helper()
	st, err := u.mesh.Status(u.Context(), app)
	if err != nil || st.Ready != 1 {
		u.Fatalf("status: %+v, %v", st, err)
	}
	direct := http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	resp, err := direct.Get(fmt.Sprintf("http://%s:%d/", st.Copies[0].Addr, st.Copies[0].Ports["http"]))
	u.check(err)
	defer resp.Body.Close()
	if body, err := io.ReadAll(resp.Body); err != nil || !strings.Contains(string(body), want) {
		u.Fatalf("%s answers %q, %v; want %q", app, body, err, want)
	}
}

func (u user) awaitOutput(app, want string) {
	for chunk, err := range u.mesh.Logs(u.Context(), app, client.LogOptions{Follow: true}) {
		u.check(err)
		if strings.Contains(chunk.Data, want) {
			return
		}
	}
	u.Fatalf("the output of %s ended without %q", app, want)
}

func (u user) awaitRollback() *events.RolloutRolledback {
	for e, err := range u.mesh.Events(u.Context(), client.EventOptions{Follow: true, Since: time.Hour}) {
		u.check(err)
		payload, err := e.Payload()
		u.check(err)
		if back, ok := payload.(*events.RolloutRolledback); ok {
			return back
		}
	}
	u.Fatal("the events ended without a rollback")
	return nil
}
