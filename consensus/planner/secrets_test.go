package planner

import (
	"strings"
	"testing"
	"time"

	. "github.com/ganglion-mesh/ganglion/consensus/state"
	. "github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	. "github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
)

func TestSecretsOfADeletedProjectOutliveItsKeptData(t *testing.T) {
	w := newJobWorld(t, "h1", "h2")
	w.Must(Command{SetLevel: &RaiseFeatureLevel{Level: WriterLevel}})
	declare := func(project, name, service string, secrets ...string) {
		app := NewApp(name, 0, func(a *intent.App) { a.Service, a.Secrets = service, map[string]intent.Secret{} })
		for _, secret := range secrets {
			app.Secrets[secret] = intent.Secret{Version: 1}
		}
		w.Must(Command{PutIntents: &PutIntents{Set: project, Intents: intent.Intents{Apps: []intent.App{app}}.Normalize()}})
	}
	wantSecrets := func(when, want string) {
		t.Helper()
		w.settle()
		var names []string
		for _, x := range SecretsOf(w.State).All() {
			names = append(names, x.Name)
		}
		if got := strings.Join(names, " "); got != want {
			t.Errorf("%s: the secrets are %s, want %s", when, got, want)
		}
	}

	const staying = "old-pw pr-again pr-data-key pr-lent pr-unused smtp"
	const all = "old-pw pr-again pr-data-key pr-lent pr-pw pr-unused smtp"
	for name := range strings.FieldsSeq(all) {
		w.Must(Command{PutSecret: &PutSecret{Name: name, Value: SecretValue{Version: 1, ID: name, Key: "k", Sealed: []byte("x")}}})
	}
	declare("pr", "pr-db", "db", "pr-pw", "pr-lent", "pr-again", "pr-data-key", "smtp")
	declare("pr-data", "pr-data-db", "db")
	declare("prod", "prod-web", "web", "pr-lent")
	declare("old", "old-db", "", "old-pw") // with --set, and a prefix that is written by hand
	for _, project := range []string{"pr", "old"} {
		w.Must(Command{PutIntents: &PutIntents{Set: project, Prune: true}})
	}
	declare("other", "other-web", "web", "pr-again")
	w.Must(Command{DeleteApp: &DeleteApp{Name: "other-web"}})

	left, _ := SecretsOf(w.State).Get("pr-pw")
	w.now = time.Unix(left.Until-1, 0)
	wantSecrets("within the week", all)

	h2 := w.obs["h2"]
	keeps := h2
	keeps.Kept = []KeptData{{Copy: CopyKey{App: "pr-db"}}}
	w.now, w.obs["h2"] = w.now.Add(time.Hour), keeps
	wantSecrets("while a host keeps data", all)
	w.obs["h2"] = HostObs{}
	wantSecrets("while a host is off", all)
	w.obs["h2"] = h2
	wantSecrets("after the data", staying)
}
