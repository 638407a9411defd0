package agent

import (
	"errors"
	"fmt"
	"testing"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
	"github.com/ganglion-mesh/ganglion/internal/workload/secretfiles"
)

// A host gets only the values of its own copies, and no key. An operator of one app neither sees
// nor takes the secrets of others.
func TestSecretsReachOnlyTheirUsers(t *testing.T) {
	t.Parallel()
	hosts := startStar(t, 2)
	h1, h2 := hosts[0], hosts[1]
	t.Cleanup(func() { _, _ = secretfiles.RemoveAll(h1.cfg.DataDir), secretfiles.RemoveAll(h2.cfg.DataDir) })
	var refs []state.SecretRef
	for _, name := range []string{"own", "other"} {
		if err := h2.Post(t.Context(), "/v1/secrets/"+name, nil, api.SetSecretRequest{Generate: true}, nil); err != nil {
			t.Fatal(err)
		}
		v, _ := state.SecretsOf(memberOf(h1.agent).raft.Node().State()).Value(name, 1)
		refs = append(refs, state.SecretRef{Name: name, Version: 1, ID: v.ID})
	}
	web := sleeper("web", 0)
	web.Count, web.PerHost, web.Secrets = nil, true, map[string]intent.Secret{"own": {}}
	web.Update.HealthyFor, web.Update.Parallel = intent.Millisecond, 2
	h2.apply(t, web)
	first := h1.awaitReady(t, "web", 2).Version

	asH2 := memberOf(h2.agent).connections.Client(h1.addr())
	var values []peerapi.SecretValue
	err := asH2.Post(t.Context(), "/v1/secret-values", nil, peerapi.SecretValuesRequest{Host: "h2", Wanted: refs}, &values)
	if err != nil || len(values) != 1 || values[0].Name != "own" || len(values[0].Value) != 32 {
		t.Errorf("values of h2: %v, %v", values, err)
	}
	st := memberOf(h1.agent).raft.Node().State()
	proof, _ := h1.authority().SignPayload("secret keys", []byte(memberOf(h2.agent).self.ID())) // as a former voter could
	ask := peerapi.SecretKeysRequest{IDs: state.SecretsOf(st).Keys(), Server: memberOf(h1.agent).raft.ServerID(), Proof: proof}
	if err := asH2.Post(t.Context(), "/v1/secret-keys", nil, ask, nil); api.CodeOf(err) != api.CodeDenied {
		t.Errorf("keys for a host without a Raft server: %v", err)
	}

	ann := h2.login(t, operatorToken("ann", topology.CanWrite, "web")).at(t, h2)
	var list []api.Secret
	if err := ann.Get(t.Context(), "/v1/secrets", nil, &list); err != nil || len(list) != 1 || fmt.Sprint(list[0].UsedBy) != "[{web 1}]" {
		t.Errorf("the operator sees %+v, %v", list, err)
	}
	request := api.ApplyRequest{Intents: intent.Intents{Apps: []intent.App{web}}}
	if err := ann.Post(t.Context(), "/v1/apply", nil, request, nil); err != nil {
		t.Errorf("apply with the app's own secret: %v", err)
	}
	web.Secrets["other"] = intent.Secret{}
	for _, path := range []string{"/v1/apply", "/v1/plan"} {
		if err := ann.Post(t.Context(), path, nil, request, nil); api.CodeOf(err) != api.CodeDenied {
			t.Errorf("%s with another secret: %v", path, err)
		}
	}
	web.Secrets = nil
	h2.apply(t, web)
	waittest.For(t, "the secret is unused", func() error {
		if err := ann.Get(t.Context(), "/v1/secrets", nil, &list); err != nil || len(list) > 0 {
			return errors.Join(err, fmt.Errorf("%+v", list))
		}
		return nil
	})
	if err := ann.Post(t.Context(), "/v1/apps/web/rollback", nil, api.RollbackRequest{To: first}, nil); api.CodeOf(err) != api.CodeDenied {
		t.Errorf("rollback to a secret that the app has lost: %v", err)
	}
}
