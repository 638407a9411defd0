package state_test

import (
	"bytes"
	"slices"
	"strings"
	"testing"

	. "github.com/ganglion-mesh/ganglion/consensus/state"
	. "github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	. "github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
)

const certified = "app.example.com"

func certifiedApp(tls string) intent.App {
	a := NewApp("web", 1, Declaring(map[string]intent.Port{"http": {}}))
	if tls != "" {
		a.Routes = []intent.Route{{Name: certified, Path: "/", Port: "http", TLS: tls}}
	}
	return a
}

func nextValue(s *State, secret, id string) *SecretValue {
	return &SecretValue{Version: SecretsOf(s).NextVersion(secret), ID: id, Key: "key", Sealed: []byte(id)}
}

func putPair(s *State, id string) Command {
	c, _ := CertificateOf(s, certified)
	c.Name, c.Until = certified, 1e9
	return Command{PutCertificates: &PutCertificates{List: []PutCertificate{{Record: c, Value: nextValue(s, CertificateSecretName(certified), id)}}}}
}

// certifiedWorld has the ingress host in, the host out, and a route with a pair and both keys.
func certifiedWorld(t *testing.T) *World {
	w := NewWorld(t)
	w.Must(Command{SetLevel: &RaiseFeatureLevel{Level: Level}})
	w.Enrol("in", "out")
	w.Must(Command{PutIntents: &PutIntents{Intents: intent.Intents{Ingress: &intent.Ingress{Hosts: []string{"in"}}}}})
	w.Put(certifiedApp(intent.TLSAuto))
	w.Must(Command{PutCertificates: &PutCertificates{
		Account:   &PutCertificateKey{Public: "thumb", Value: nextValue(w.State, AccountSecret, "account")},
		Authority: &PutCertificateKey{Public: "root", Value: nextValue(w.State, AuthoritySecret, "authority")},
	}})
	w.Must(putPair(w.State, "first"))
	return w
}

func TestOnlyIngressHostsGetCertificateKeys(t *testing.T) {
	w := certifiedWorld(t)
	in, out, stale := w.State.AssignmentsOf("in"), w.State.AssignmentsOf("out"), putPair(w.State, "late")
	w.Must(putPair(w.State, "second"))
	w.Refuse(RejectConflict, stale)
	now, want := w.State.AssignmentsOf("in"), SecretRef{Name: CertificateSecretName(certified), Version: 2, ID: "second"}
	if now.Index <= in.Index || now.Ingress.Thumbprint != "thumb" || now.Ingress.Certificates[certified] != want || !slices.Equal(now.Secrets, []SecretRef{want}) {
		t.Errorf("the ingress host has %+v and %v", now.Ingress, now.Secrets)
	}
	if now := w.State.AssignmentsOf("out"); now.Index != out.Index || len(now.Secrets) > 0 {
		t.Errorf("the other host has %+v", now)
	}
	back, err := Read(bytes.NewReader(SnapshotOf(t, w.State)))
	if err != nil || !bytes.Equal(SnapshotOf(t, back), SnapshotOf(t, w.State)) || back.AssignmentsOf("in").Ingress.Certificates[certified] != want {
		t.Errorf("the snapshot differs: %v", err)
	}
}

func TestUsersCannotAccessInternalSecrets(t *testing.T) {
	w := certifiedWorld(t)
	for _, name := range []string{CertificateSecretName(certified), AccountSecret, AuthoritySecret} {
		w.Refuse(RejectInvalid, Command{PutSecret: &PutSecret{Name: name, Value: *nextValue(w.State, name, "x")}})
		w.Refuse(RejectUnknown, Command{DeleteSecret: &DeleteSecret{Name: name}})
		thief := NewApp("thief", 1)
		thief.Secrets = map[string]intent.Secret{name: {Version: 1}}
		w.Refuse(RejectUnknown, w.State.FillInComputedFields(Command{PutIntents: &PutIntents{Intents: intent.Intents{Apps: []intent.App{thief}}}}))
	}
	if list := SecretsOf(w.State).UserDefined(); len(list) > 0 {
		t.Errorf("users see %v", list)
	}
}

func TestRemovedRouteKeepsItsCertificateForAWeek(t *testing.T) {
	w := certifiedWorld(t)
	putOnDay := func(day int64, a intent.App) (kept bool) {
		w.Must(w.State.FillInComputedFields(Command{At: day * 86400e3, PutIntents: &PutIntents{Intents: intent.Intents{Apps: []intent.App{a}}}}))
		_, kept = SecretsOf(w.State).Get(CertificateSecretName(certified))
		return kept
	}
	if !putOnDay(1, certifiedApp(intent.TLSOff)) || len(w.State.AssignmentsOf("in").Secrets) > 0 {
		t.Error("without TLS the pair is gone, or the host keeps it")
	}
	if !putOnDay(7, certifiedApp(intent.TLSAuto)) || len(w.State.AssignmentsOf("in").Secrets) != 1 {
		t.Error("the pair does not serve again")
	}
	if !putOnDay(20, certifiedApp("")) || !putOnDay(26, NewApp("a", 1)) || putOnDay(28, NewApp("b", 1)) {
		t.Error("the pair does not end after 7 days")
	}
}

func TestSecretsOfTheIngressCannotBeDeleted(t *testing.T) {
	w := certifiedWorld(t)
	for _, name := range []string{"tls", "token"} {
		w.Must(Command{PutSecret: &PutSecret{Name: name, Value: *nextValue(w.State, name, name)}})
	}
	w.Put(certifiedApp("tls"))
	hook := &intent.DNSHook{Command: []string{"/bin/hook"}, Secrets: map[string]string{"TOKEN": "token"}}
	w.Must(Command{PutIntents: &PutIntents{Intents: intent.Intents{Ingress: &intent.Ingress{DNSHook: hook}}}})
	for name, user := range map[string]string{"tls": "web", "token": "DNS hook"} {
		if why := w.Refuse(RejectConflict, Command{DeleteSecret: &DeleteSecret{Name: name}}); !strings.Contains(why, user) {
			t.Errorf("%q does not name %s", why, user)
		}
	}
	if list := w.State.AssignmentsOf("in").Secrets; len(list) != 1 || !IsInternalSecret(list[0].Name) {
		t.Errorf("the ingress host has %v; want neither the token nor a value that the leader has not checked", list)
	}
}

func TestRestoreAddsOnlyMissingCertificates(t *testing.T) {
	saved := certifiedWorld(t).State
	for name, c := range map[string]struct {
		fresh, withKeys bool
		pair, root      string
	}{
		"the present pair stays":  {false, true, "second", "root"},
		"a new mesh gets the old": {true, true, "first", "root"},
		"without keys, nothing":   {true, false, "", ""},
	} {
		w := NewWorld(t)
		if w.Must(Command{SetLevel: &RaiseFeatureLevel{Level: Level}}); !c.fresh {
			w = certifiedWorld(t)
			w.Must(putPair(w.State, "second"))
		}
		restore, lost := saved.ToRestoreCommand().AdaptedToMesh(w.State).WithSecrets(w.State,
			func(SecretValue) bool { return true }, func(_ string, v SecretValue) SecretValue {
				if !c.withKeys {
					v.Key, v.Sealed = "", nil
				}
				return v
			})
		w.Must(Command{Restore: &restore})
		record, _ := CertificateOf(w.State, certified)
		if _, authority := CertificateKeys(w.State); record.Pair.ID != c.pair || authority.Public != c.root || len(lost) > 0 {
			t.Errorf("%s: %+v, %+v, lost %v", name, record, authority, lost)
		}
	}
}
