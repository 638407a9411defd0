package state_test

import (
	"slices"
	"testing"

	. "github.com/ganglion-mesh/ganglion/consensus/state"
	. "github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	. "github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
)

// pairWorld has the app web, which is proved with the first pair of its route.
type pairWorld struct{ *World }

func newPairWorld(t *testing.T) pairWorld {
	w := pairWorld{certifiedWorld(t)}
	w.Must(w.declaring(intent.TLSAuto, certified, "one"))
	w.end(OutcomeDone)
	return w
}

func (w pairWorld) declaring(tls, certificate, release string) Command {
	a := certifiedApp(tls)
	a.Run.Env, a.Secrets = map[string]string{"RELEASE": release}, map[string]intent.Secret{"tls": {Certificate: certificate}}
	return w.State.FillInComputedFields(Command{PutIntents: &PutIntents{Intents: SecretsOf(w.State).PinCurrentVersions(intent.Intents{Apps: []intent.App{a}})}})
}

func (w pairWorld) end(outcome Outcome) {
	if outcome == OutcomeRolledBack {
		w.Must(Command{SetRollout: &SetRollout{App: "web", Rollout: w.App("web").Rollout, Revert: true}})
	}
	r := w.App("web").Rollout
	r.Outcome = outcome
	w.Must(Command{SetRollout: &SetRollout{App: "web", Rollout: r}})
}

// expectOn begins the rollout that is due on a day, and checks the app's pair and the kept ones.
func (w pairWorld) expectOn(day int64, bound int, kept ...int) {
	w.T.Helper()
	if put := NextCertificateUpdate(w.State, day*86400); put != nil {
		w.Must(Command{At: day * 86400e3, PutCertificates: &PutCertificates{Rollout: put}})
	}
	var versions []int
	x, _ := SecretsOf(w.State).Get(CertificateSecretName(certified))
	for _, v := range x.Values {
		versions = append(versions, v.Version)
	}
	if has := w.App("web").Spec.Secrets["tls"].Version; has != bound || !slices.Equal(versions, kept) {
		w.T.Fatalf("the app has pair %d of %v, want %d of %v", has, versions, bound, kept)
	}
}

func TestFailedRenewalIsTriedDaily(t *testing.T) {
	w := newPairWorld(t)
	w.Must(putPair(w.State, "second"))
	w.expectOn(60, 2, 1, 2)
	w.end(OutcomeRolledBack)
	w.expectOn(60, 1, 1, 2)
	w.expectOn(61, 2, 1, 2)
	w.end(OutcomeDone)
	w.expectOn(62, 2, 2)
}

func TestCertificateRenewalWaitsForAnUpdateAndSurvivesARollback(t *testing.T) {
	w := newPairWorld(t)
	w.Must(w.declaring(intent.TLSAuto, certified, "two"))
	w.Must(putPair(w.State, "second"))
	w.expectOn(0, 1, 1, 2)
	w.end(OutcomeHeld)
	w.expectOn(9, 1, 1, 2)
	w.end(OutcomeDone)
	w.expectOn(9, 2, 1, 2)
	w.end(OutcomeDone)
	w.Must(w.State.FillInComputedFields(Command{Rollback: &Rollback{App: "web"}}))
	if spec := w.App("web").Spec; spec.Run.Env["RELEASE"] != "one" || spec.Secrets["tls"].Version != 2 {
		t.Errorf("the rollback has led to %v with %v", spec.Run.Env, spec.Secrets)
	}
}

func TestAppCertificateRequiresItsRoute(t *testing.T) {
	w := newPairWorld(t)
	for _, tls := range []string{"", intent.TLSOff, "own-pair"} {
		w.Refuse(RejectInvalid, w.declaring(tls, certified, "two"))
	}
	for _, name := range []string{"*.example.com", AccountSecret, "../" + AuthoritySecret} {
		w.Refuse(RejectInvalid, w.declaring(intent.TLSAuto, name, "two"))
	}

	// The route goes to another app, and the update of the first one fails.
	heir := certifiedApp(intent.TLSAuto)
	heir.Name = "heir"
	w.Put(certifiedApp(""), heir)
	w.end(OutcomeRolledBack)
	w.Must(putPair(w.State, "second"))
	w.expectOn(9, 1, 1, 2)

	w.Put(certifiedApp(""))
	w.end(OutcomeDone)
	w.expectOn(9, 0, 2)
	w.Refuse(RejectInvalid, w.State.FillInComputedFields(Command{Rollback: &Rollback{App: "web"}}))
}

func TestRestoredAppGetsANewCertificate(t *testing.T) {
	saved := newPairWorld(t)
	saved.Must(putPair(saved.State, "second"))
	saved.expectOn(0, 2, 1, 2)
	w := pairWorld{NewWorld(t)}
	w.Must(Command{SetLevel: &RaiseFeatureLevel{Level: Level}})
	restore, _ := saved.State.ToRestoreCommand().WithSecrets(w.State, nil, func(string, SecretValue) SecretValue { return SecretValue{} })
	w.Must(Command{Restore: &restore})
	w.Must(putPair(w.State, "new"))
	w.expectOn(0, 1, 1)
}

func TestCopyKeepsItsOldCertificateUntilUpdated(t *testing.T) {
	w := newPairWorld(t)
	w.Enrol("h1")
	place := func() {
		w.Must(Command{Place: &UpdatePlacements{Put: []Placement{{App: "web", Host: "h1", Version: w.App("web").Version}}}})
	}
	place()
	if pair, stale := OldestCertificateInUse(w.State, "web", certified); stale {
		t.Errorf("before a renewal: %+v", pair)
	}

	w.Must(putPair(w.State, "second"))
	w.expectOn(60, 2, 1, 2)
	if pair, stale := OldestCertificateInUse(w.State, "web", certified); !stale || pair.Version != 1 {
		t.Errorf("after a renewal: %+v, %v", pair, stale)
	}
	place()
	if pair, stale := OldestCertificateInUse(w.State, "web", certified); stale {
		t.Errorf("after the update: %+v", pair)
	}
}
