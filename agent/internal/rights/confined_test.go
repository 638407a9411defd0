package rights

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/admit"
	"github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
	"github.com/ganglion-mesh/ganglion/internal/trust"
)

func latestWorld(t *testing.T) *statetest.World {
	w := statetest.NewWorld(t)
	w.Must(state.Command{SetLevel: &state.RaiseFeatureLevel{Level: state.Level}})
	return w
}

// asOperator stores a token that can write, and returns its holder.
func asOperator(w *statetest.World, id string, has topology.Rights) Caller {
	if len(has.Grants) == 0 {
		has.Can = topology.CanWrite
	}
	token := state.PutToken{ID: id, Terms: &state.TokenTerms{Operator: id, Rights: has}}
	w.Must(state.Command{PutToken: &token})
	return holderOf(admit.OperatorOf(w.State, token))
}

func holderOf(op api.Operator) Caller {
	return Caller{Peer: trust.Peer{Role: trust.RoleToken, Host: op.ID}, Operator: op}
}

func putSet(w *statetest.World, set string, apps ...intent.App) {
	put := state.PutIntents{Set: set, Intents: intent.Intents{Apps: apps}.Normalize(), Secrets: map[string]state.SecretValue{}}
	for _, app := range apps {
		for name := range app.Secrets {
			if _, exists := state.SecretsOf(w.State).Get(name); !exists {
				put.Secrets[name] = state.SecretValue{Version: 1, ID: name, Key: "k", Sealed: []byte("v")}
			}
		}
	}
	put.Intents = put.WithSecretVersionsPinned(w.State)
	w.Must(state.Command{PutIntents: &put})
}

func imageApp(name string, change ...func(*intent.App)) intent.App {
	return statetest.NewApp(name, 1, append([]func(*intent.App){statetest.OwnNetwork}, change...)...)
}

func withSecret(name string) func(*intent.App) {
	return func(a *intent.App) { a.Secrets = map[string]intent.Secret{name: {}} }
}

func asRoot(a *intent.App) { a.Run.User = "root" }

// wantRefusal checks that err is a denial with a text, or nil if the text is empty.
func wantRefusal(t *testing.T, what string, err error, text string) {
	t.Helper()
	if text == "" && err != nil || text != "" && (api.CodeOf(err) != api.CodeDenied || !strings.Contains(fmt.Sprint(err), text)) {
		t.Errorf("%s: %v; want %q", what, err, text)
	}
}

func TestConfinedTokenPermissions(t *testing.T) {
	program := func(name string, change ...func(*intent.App)) intent.App {
		return statetest.NewApp(name, 1, change...)
	}
	file := func(a *intent.App) { a.Files = map[string]intent.File{"/srv/x": {}} }
	zone := func(a *intent.App) {
		a.Mounts = map[string]intent.Mount{"/etc/localtime": {Host: "/etc/localtime", ReadOnly: true}}
	}
	lends := func(a *intent.App) { a.Volumes = map[string]intent.Volume{"data": {Path: "/data", Shared: true}} }
	borrows := func(a *intent.App) { a.Volumes = map[string]intent.Volume{"data": {From: "shop-files"}} }
	alias := func(a *intent.App) { a.Networks = map[string]intent.Network{"default": {Aliases: []string{"db"}}} }
	https := func(a *intent.App) { a.Ports = map[string]intent.Port{"https": {Static: 443, Publish: "443"}} }
	w := latestWorld(t)
	putSet(w, "shop", imageApp("shop-web", withSecret("shop-key"), https), imageApp("shop-db", withSecret("shop-lent")), imageApp("old"))
	putSet(w, "blog", imageApp("blog-web"), imageApp("shop-reports", withSecret("blog-key")), imageApp("blog-db", withSecret("shop-lent")))
	putSet(w, "tools", program("tools-cron", asRoot), program("tools-mail"))
	shop := asOperator(w, "shop", topology.Rights{Set: "shop", Confined: true})
	tools := asOperator(w, "tools", topology.Rights{Set: "tools", Confined: true})
	byApp := asOperator(w, "by-app", topology.Rights{Apps: []string{"blog-new", "blog-web", "wiki"}, Confined: true})
	plain := asOperator(w, "plain", topology.Rights{Set: "tools"})
	value := func(name string) map[string][]byte { return map[string][]byte{name: []byte("v")} }
	for name, c := range map[string]struct {
		by      Caller
		req     api.ApplyRequest
		apps    []intent.App
		refusal string
	}{
		"root of an image":          {shop, api.ApplyRequest{}, []intent.App{imageApp("old", asRoot, file, zone, alias)}, ""},
		"a low port that it has":    {shop, api.ApplyRequest{}, []intent.App{imageApp("shop-web", https)}, ""},
		"a new app, and prune":      {shop, api.ApplyRequest{Set: "shop", Prune: true}, []intent.App{program("shop-job")}, ""},
		"a new app without the set": {shop, api.ApplyRequest{}, []intent.App{program("shop-job")}, "say --set shop"},
		"a new app of another name": {shop, api.ApplyRequest{Set: "shop"}, []intent.App{program("db")}, "begin with shop-"},
		"an app of another set":     {shop, api.ApplyRequest{Set: "shop", Take: true}, []intent.App{imageApp("shop-reports")}, "declare app shop-reports"},
		"into another set":          {shop, api.ApplyRequest{Set: "blog", Take: true}, []intent.App{imageApp("old")}, "say --set shop"},
		"prune of another set":      {shop, api.ApplyRequest{Set: "blog", Prune: true}, nil, "prune a project"},
		"a file of a program":       {shop, api.ApplyRequest{Set: "shop"}, []intent.App{program("shop-job", file)}, "files./srv/x: it makes a file on the hosts"},
		"a program for an image":    {shop, api.ApplyRequest{}, []intent.App{program("old")}, "delete the app first"},
		"a volume of an image": {
			shop, api.ApplyRequest{Set: "shop"},
			[]intent.App{imageApp("shop-files", lends), program("shop-job", borrows)}, "volumes.data.from",
		},
		"a secret of the set":      {shop, api.ApplyRequest{}, []intent.App{imageApp("old", withSecret("shop-key"))}, ""},
		"a secret that it brings":  {shop, api.ApplyRequest{Secrets: value("shop-new")}, []intent.App{imageApp("old", withSecret("shop-new"))}, ""},
		"a new secret, misnamed":   {shop, api.ApplyRequest{Secrets: value("new")}, []intent.App{imageApp("old", withSecret("new"))}, "the secret new"},
		"a secret that others use": {shop, api.ApplyRequest{}, []intent.App{imageApp("old", withSecret("shop-lent"))}, "the secret shop-lent"},
		"a secret of another set": {
			shop, api.ApplyRequest{Secrets: value("blog-key")},
			[]intent.App{imageApp("old", withSecret("blog-key"))}, "the secret blog-key",
		},
		"an app that runs as root": {
			tools, api.ApplyRequest{}, []intent.App{program("tools-cron")},
			"but not app tools-cron, whose run.user names a user of the hosts",
		},
		"its neighbour":              {tools, api.ApplyRequest{}, []intent.App{program("tools-mail")}, ""},
		"prune of that app":          {tools, api.ApplyRequest{Set: "tools", Prune: true}, nil, "prune a project"},
		"root without --confined":    {plain, api.ApplyRequest{Set: "tools", Prune: true}, []intent.App{program("tools-cron", asRoot)}, ""},
		"into the set of others":     {byApp, api.ApplyRequest{Set: "blog"}, []intent.App{imageApp("blog-new")}, "to the project blog"},
		"into a set of another name": {byApp, api.ApplyRequest{Set: "future"}, []intent.App{imageApp("wiki")}, "to the project future"},
		"a set of its own":           {byApp, api.ApplyRequest{Set: "wiki"}, []intent.App{imageApp("wiki", alias)}, ""},
		"the set that it is in":      {byApp, api.ApplyRequest{Set: "blog"}, []intent.App{imageApp("blog-web")}, ""},
		"the name of a neighbour":    {byApp, api.ApplyRequest{Set: "blog"}, []intent.App{imageApp("blog-web", alias)}, "networks.default"},
	} {
		wantRefusal(t, name, c.by.CheckDeclarations(w.State, c.req, intent.Intents{Apps: c.apps}), c.refusal)
	}
	for name, own := range map[string]bool{"shop-key": true, "shop-new": true, "shop-lent": false, "blog-key": false} {
		if _, foreign := shop.ForbiddenSecretValue(w.State, api.ApplyRequest{Secrets: value(name)}); foreign == own {
			t.Errorf("the value of %s is foreign: %v", name, foreign)
		}
	}
	old := w.App("old")
	wantRefusal(t, "rollback", shop.checkRollbackTarget(w.State, old, imageApp("old", func(a *intent.App) { a.Run.Privileged = true })), "run.privileged")
}

// A copy of an earlier version still has that version's rights, and exec would share them.
func TestConfinedTokenCannotAccessAppsWithRootProcesses(t *testing.T) {
	w, has := latestWorld(t), topology.Rights{Can: topology.CanWrite, Apps: []string{"web"}, Confined: true}
	w.Enrol("h1")
	w.Put(statetest.NewApp("web", 1, asRoot))
	w.Must(state.Command{Place: &state.UpdatePlacements{Put: []state.Placement{{App: "web", Host: "h1", Version: w.App("web").Version}}}})
	w.Put(statetest.NewApp("web", 1))
	// Earlier releases know only the list of apps.
	if now := (topology.Rights{Can: has.Can, Apps: state.RightsIn(has, w.State).Apps}); !now.Scoped() || now.Covers("web") {
		t.Errorf("the rights are %+v", now)
	}
	w.Must(state.Command{DeleteApp: &state.DeleteApp{Name: "web"}})
	if !state.RightsIn(has, w.State).Covers("web") {
		t.Error("the rights do not return")
	}
}

func TestImageNamesAreScopedToTheOperator(t *testing.T) {
	w := latestWorld(t)
	putSet(w, "shop", imageApp("shop-web"))
	shop, blog := asOperator(w, "shop", topology.Rights{Set: "shop", Confined: true}), asOperator(w, "blog", topology.Rights{Apps: []string{"blog"}})
	all := asOperator(w, "all", topology.Rights{})
	for name, by := range map[string]Caller{"base:1": all, "postgres:17": shop, "blog:1": blog} {
		owner, err := by.CheckImageName(w.State, "push", name)
		wantRefusal(t, name, err, "")
		run := imageApp("any").Run
		w.Must(state.Command{NameImage: &state.NamedImage{Name: name, Digest: run.Digest, Layers: run.Layers, Owner: owner}})
	}
	for name, refusal := range map[string]string{"postgres:17": "", "base:1": "other rights", "blog:1": "other rights"} {
		_, err := shop.CheckImageName(w.State, "push", name)
		wantRefusal(t, name, err, refusal)
	}
	list := func(by Caller) (names []string, limits map[string][]string) {
		got := by.VisibleImages(w.State, admit.ImagesOf(w.State, state.Observations{}))
		for _, im := range got.Images {
			names = append(names, im.Name)
		}
		return names, got.For
	}
	if names, limits := list(shop); !slices.Equal(names, []string{"base:1", "postgres:17", "shop-web"}) || len(limits) > 0 {
		t.Errorf("the operator of the set gets %v, for %v", names, limits)
	}
	if _, limits := list(all); fmt.Sprint(limits) != "map[blog:1:[blog] postgres:17:[shop-web]]" {
		t.Errorf("the operator of the mesh gets the names for %v", limits)
	}
}

func TestTokenMayReapplyUnchangedTargetsAndWebhooks(t *testing.T) {
	w := latestWorld(t)
	putSet(w, "shop", imageApp("shop-web"))
	putSet(w, "vault", imageApp("vault", withSecret("pw")))
	file := func(change func(*intent.Intents)) intent.Intents {
		in := intent.Intents{
			Apps:          []intent.App{imageApp("shop-web")},
			BackupTargets: []intent.BackupTarget{{Name: "shop-nas", Repository: "/backups", Password: "pw"}},
			Notifies:      []intent.Notify{{Name: "shop-phone", URL: "https://ntfy.example.com/a"}},
		}
		change(&in)
		return in.Normalize()
	}
	same := func(*intent.Intents) {}
	shop := asOperator(w, "shop", topology.Rights{Set: "shop", Confined: true})
	wantRefusal(t, "the first apply", shop.CheckDeclarations(w.State, api.ApplyRequest{Set: "shop"}, file(same)), "declare a backup target")
	w.Must(state.Command{PutIntents: &state.PutIntents{Set: "shop", Intents: file(same)}})
	for name, c := range map[string]struct {
		prune   bool
		change  func(*intent.Intents)
		refusal string
	}{
		"the same file":      {true, same, ""},
		"another repository": {false, func(in *intent.Intents) { in.BackupTargets[0].Repository = "/tmp" }, "shop-nas"},
		"another address":    {false, func(in *intent.Intents) { in.Notifies[0].URL += "b" }, "shop-phone"},
		"left out":           {false, func(in *intent.Intents) { in.Notifies = nil }, ""},
		"pruned":             {true, func(in *intent.Intents) { in.Notifies = nil }, "prune a project"},
	} {
		wantRefusal(t, name, shop.CheckDeclarations(w.State, api.ApplyRequest{Set: "shop", Prune: c.prune}, file(c.change)), c.refusal)
	}
	other := asOperator(w, "vault", topology.Rights{Set: "vault"})
	for _, set := range []string{"", "shop", "vault"} {
		in := file(func(in *intent.Intents) { in.Apps = nil })
		wantRefusal(t, "another token in the set "+set, other.CheckDeclarations(w.State, api.ApplyRequest{Set: set, Take: true}, in), "declare a backup target")
	}
}

func TestSettingForbidsRestrictedTokensToReferToOtherProjects(t *testing.T) {
	app := func(name, refers string, after ...string) intent.App {
		return statetest.NewApp(name, 1, func(a *intent.App) {
			a.Ports, a.After = map[string]intent.Port{"http": {}}, after
			if refers != "" {
				a.Files = map[string]intent.File{"conf": {Content: "${app." + refers + ".http}"}}
			}
		})
	}
	w := latestWorld(t)
	putSet(w, "bank", app("pay", ""), app("mail", ""))
	putSet(w, "shop", app("shop-db", ""), app("shop", "mail"))
	ci, plain := asOperator(w, "ci", topology.Rights{Set: "shop", Confined: true}), asOperator(w, "ann", topology.Rights{Set: "shop"})
	for _, reach := range []topology.Boundary{"", topology.BoundaryOwn, topology.BoundaryAny} {
		w.Must(state.Command{Boundaries: &topology.Boundaries{ConfinedReach: reach}})
		check := func(what string, foreign bool, err error) {
			if refused := foreign && reach == topology.BoundaryOwn; (err != nil) != refused || refused && !strings.Contains(err.Error(), "confined_reach") {
				t.Errorf("confined_reach=%s, %s: %v", reach, what, err)
			}
		}
		declare := func(r Caller, apps ...intent.App) error { // as an apply and a live program do
			return authorizeApplyRequest(r.operatorIn(w.State), w.State, api.ApplyRequest{}, intent.Intents{Apps: apps})
		}
		check("a reference", true, declare(ci, app("shop", "pay")))
		check("after", true, declare(ci, app("shop", "", "pay")))
		check("that of another app", true, declare(ci, app("shop-new", "mail")))
		check("a kept one", false, declare(ci, app("shop", "mail", "mail")))
		check("own apps", false, declare(ci, app("shop", "shop-new", "shop-db"), app("shop-new", "")))
		check("not confined", false, declare(plain, app("shop", "pay")))
		check("a rollback", true, ci.checkRollbackTarget(w.State, w.App("shop"), app("shop", "pay")))
		check("a rollback restores no after", false, ci.checkRollbackTarget(w.State, w.App("shop"), app("shop", "", "pay")))
	}
}

func TestTokenWithSeveralLevelsMayGiveItsImageToANewApp(t *testing.T) {
	w := latestWorld(t)
	putSet(w, "staging", imageApp("staging-web"))
	grants := []topology.Grant{{Can: topology.CanWrite, Project: "staging"}, {Can: topology.CanOperate, Project: "prod"}}
	pipeline := asOperator(w, "ci", topology.Rights{Grants: grants, Confined: true})
	owner, err := pipeline.At(topology.CanWrite).CheckImageName(w.State, "push", "shop:1")
	wantRefusal(t, "push", err, "")
	run := imageApp("any").Run
	w.Must(state.Command{NameImage: &state.NamedImage{Name: "shop:1", Digest: run.Digest, Layers: run.Layers, Owner: owner}})

	if got := pipeline.At(topology.CanRead).VisibleImages(w.State, admit.ImagesOf(w.State, state.Observations{})); len(got.For) > 0 {
		t.Errorf("the image is only for %v", got.For)
	}
}
