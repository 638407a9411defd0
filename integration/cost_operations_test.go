package integration

import (
	"context"
	"io"
	"iter"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	ganglion "github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// unmeasuredCommands lists the commands without a row in costOperations, by reason.
var unmeasuredCommands = map[string][]string{
	"runs until it is ended":                      {"agent", "demo", "dev", "top", "ui"},
	"is timed while the new mesh forms":           {"init", "join"},
	"only changes a file of the client":           {"logins use", "logout"},
	"waits for other machines, or takes one away": {"add", "reboot", "upgrade", "remove", "leave"},
	"waits for a service outside the mesh":        {"notify test", "certificate renew"},
	"moves the copies that other rows need":       {"drain", "undrain"},
	"waits for rounds of gossip":                  {"keys rotate"},
	"make rebuild measures it":                    {"recover", "snapshot restore"},
	"BenchmarkImage measures images":              {"image push", "image remove"},
	"needs a signing key":                         {"artifact sign", "artifact trust", "artifact distrust"},
	"mostly waits for restic":                     {"backup init", "backup check", "backup verify", "backup restore"},
	"needs data that a copy has left behind":      {"volume restore", "volume clear"},
	"needs a live program; BenchmarkEvaluation measures those": {
		"live show", "live replay", "live approve", "live pause", "live resume", "live delete",
	},
}

// costOperations returns the rows of BenchmarkCostOfCommands. No row depends on another.
func costOperations() []operation {
	writes := slices.Concat(changesOfApps(), changesOfData(), changesOfTheMesh())
	for i := range writes {
		writes[i].writes = true
	}
	return slices.Concat(readsOfState(), readsOfEvents(), readsOfOutput(), readsOfFiles(), writes)
}

func errorOf[T any](_ T, err error) error { return err }

// callWithContext makes the call of a row from a method of the client that takes only a context.
func callWithContext[T any](method func(*ganglion.Client, context.Context) (T, error)) func(*costMesh) error {
	return func(m *costMesh) error { return errorOf(method(m.Client, m.ctx)) }
}

// callWith is callWithContext for a method with one more argument.
func callWith[A, T any](method func(*ganglion.Client, context.Context, A) (T, error), arg A) func(*costMesh) error {
	return func(m *costMesh) error { return errorOf(method(m.Client, m.ctx, arg)) }
}

func awaitChange[R any](change *ganglion.Change[R], err error) error {
	if err != nil {
		return err
	}
	return errorOf(change.Wait(context.Background(), 0))
}

func readToEnd[T any](stream iter.Seq2[T, error]) error {
	for _, err := range stream {
		if err != nil {
			return err
		}
	}
	return nil
}

func readsOfState() []operation {
	site := numbered(siteApp, 0, 5)
	plan := func(m *costMesh) error {
		declared, err := m.LoadWith(m.ctx, m.path("declared.hcl"), ganglion.LoadOptions{Set: "site"})
		if err != nil {
			return err
		}
		return errorOf(m.Plan(m.ctx, declared, ganglion.WhatIf{}))
	}
	return []operation{
		{label: "idle for a second", call: func(*costMesh) error { time.Sleep(time.Second); return nil }},
		{command: "version", route: "GET /v1/version", call: callWithContext((*ganglion.Client).Version)},
		{command: "status", route: "GET /v1/status", call: callWithContext((*ganglion.Client).Apps)},
		{command: "status web", route: "GET /v1/status?app=web", call: callWith((*ganglion.Client).Status, "web")},
		{command: "status shop"},
		{command: "status --local", route: "GET /v1/local/status", call: func(m *costMesh) error { return errorOf(m.Local().Apps(m.ctx, "")) }},
		{label: "status, with grants", command: "status", login: true},
		{label: "status web, with grants", command: "status web", login: true},
		{label: "projects", route: "GET /v1/sets", call: callWithContext((*ganglion.Client).Sets)},
		{label: "usage", route: "GET /v1/usage", call: callWithContext((*ganglion.Client).Usage)},
		{command: "show", route: "GET /v1/intents", call: callWith((*ganglion.Client).Declared, ganglion.Selection{})},
		{command: "show web", route: "GET /v1/intents?name=web", call: callWith((*ganglion.Client).Declared, ganglion.Selection{Name: "web"})},
		{command: "show site", route: "GET /v1/intents?set=site", call: callWith((*ganglion.Client).Declared, ganglion.Selection{Set: "site"})},
		{command: "history page0", route: "GET /v1/apps/page0/history", call: callWith((*ganglion.Client).History, "page0")},
		{command: "history site", route: "GET /v1/sets/site/releases", call: callWith((*ganglion.Client).Releases, "site")},
		{command: "diff page0", exit: 2},
		{command: "diff site", exit: 2},
		{
			label: "one release", prepare: "ganglion history site -o json | grep -om1 '\"number\": *[0-9]*' | head -1 | tr -dc 0-9",
			route: "GET /v1/sets/site/releases/$PREPARED",
		},
		{command: "plan --set site declared.hcl", exit: 2, declared: site, route: `POST /v1/plan {"set":"site","intents":$INTENTS}`, call: plan},
		{command: "plan --lose h3", exit: 2, route: `POST /v1/plan {"lose":["h3"]}`, call: func(m *costMesh) error {
			return errorOf(m.Plan(m.ctx, ganglion.Declaration{}, ganglion.WhatIf{Lose: []string{"h3"}}))
		}},
		{command: "routes"},
		{command: "services", route: "GET /v1/local/services", call: func(m *costMesh) error { return errorOf(m.Local().Services(m.ctx)) }},
		{command: "endpoints web -o json", route: "GET /v1/endpoints/web", call: func(m *costMesh) error { return errorOf(m.Endpoints(m.ctx, "web", false)) }},
		{command: "hosts", route: "GET /v1/hosts", call: callWithContext((*ganglion.Client).Hosts)},
		{command: "mesh", route: "GET /v1/mesh", call: callWithContext((*ganglion.Client).Mesh)},
		{command: "peers", route: "GET /v1/peers", call: callWithContext((*ganglion.Client).Peers)},
		{command: "nats", route: "GET /v1/nats", call: callWithContext((*ganglion.Client).NATS)},
		{command: "keys", route: "GET /v1/keys", call: callWithContext((*ganglion.Client).Keys)},
		{command: "keys status"},
		{command: "ca", route: "GET /v1/ca", call: callWithContext((*ganglion.Client).CA)},
		{command: "token list", route: "GET /v1/tokens", call: callWithContext((*ganglion.Client).Tokens)},
		{command: "logins", login: true},
		{command: "secret list", route: "GET /v1/secrets", call: callWithContext((*ganglion.Client).Secrets)},
		{command: "image list", route: "GET /v1/images", call: callWithContext((*ganglion.Client).Images)},
		{command: "artifact list", route: "GET /v1/artifacts", call: callWithContext((*ganglion.Client).Packages)},
		{command: "artifact policy", route: "GET /v1/signing", call: callWithContext((*ganglion.Client).Signing)},
		{command: "volume list"},
		{command: "volume list --kept", route: "GET /v1/kept", call: callWithContext((*ganglion.Client).Kept)},
		{command: "backup list db", route: "GET /v1/backups?of=db", call: callWith((*ganglion.Client).Backups, api.BackupQuery{Of: "db"})},
		{command: "backup files db"},
		{command: "backup cp db:data/row row$N"},
		{command: "snapshot save mesh$N.snap", route: "GET /v1/snapshot", call: callWithContext((*ganglion.Client).Snapshot)},
		{command: "reflex list", route: "GET /v1/reflexes", call: callWithContext((*ganglion.Client).Reflexes)},
		{command: "reflex show short", route: "GET /v1/local/reflexes?name=short", call: func(m *costMesh) error { return errorOf(m.Local().Reflexes(m.ctx, "short")) }},
		{command: "reflex vars", route: "GET /v1/local/reflexes/vars", call: func(m *costMesh) error { return errorOf(m.Local().ReflexVars(m.ctx)) }},
		{command: "reflex try rule.hcl"},
		{command: "reflex test short --story rule.story"},
		{command: "live list", route: "GET /v1/live", call: func(m *costMesh) error { return errorOf(m.Live().List(m.ctx)) }},
		{command: "live view", call: func(m *costMesh) error { return errorOf(m.Live().View(m.ctx)) }},
		{command: "debug --cpu 0s --file report$N.tar.gz", call: func(m *costMesh) error { return errorOf(m.Debug(m.ctx, io.Discard, ganglion.DebugOptions{})) }},
		{command: "exec web/0 -- true"},
	}
}

func readsOfEvents() []operation {
	grep := func(text string) string { return "grep -ahF " + text + " ../h?/data/events/*.events || test $? = 1" }
	list := func(o ganglion.EventOptions) func(*costMesh) error {
		return func(m *costMesh) error { return readToEnd(m.Events(m.ctx, o)) }
	}
	return []operation{
		{command: "events web", route: "GET /v1/events?app=web", call: list(ganglion.EventOptions{Apps: []string{"web"}}), floor: grep("app/web/")},
		{command: "events shop", floor: grep("-e app/web/ -e app/db/ -e app/files/")},
		{label: "events web, with grants", command: "events web", login: true, floor: grep("app/web/")},
		{command: "events app.web.>", route: "GET /v1/events?filter=app.web.>", call: list(ganglion.EventOptions{Filter: "app.web.>"}), floor: grep("app/web/")},
		{command: "events host.*.failed", floor: grep("host.failed")},
		{command: "events --since 2s", route: "GET /v1/events?since=2s", call: list(ganglion.EventOptions{Since: 2 * time.Second})},
		{command: "reflex history", floor: grep("reflex/")},
		{command: "why web", route: "GET /v1/why/web", call: callWith((*ganglion.Client).Why, "web"), floor: grep("app/web/")},
		{command: "why crash0", route: "GET /v1/why/crash0", call: callWith((*ganglion.Client).Why, "crash0"), floor: grep("app/crash0/")},
		{command: "why broken", floor: grep("app/crash")},
		{command: "why h2", route: "GET /v1/why/h2", call: callWith((*ganglion.Client).Why, "h2"), floor: grep("host.failed")},
	}
}

func readsOfOutput() []operation {
	const files = " ../h?/data/output/noisy/*/stdout*.log"
	logs := func(target string, o ganglion.LogOptions) func(*costMesh) error {
		return func(m *costMesh) error { return readToEnd(m.Logs(m.ctx, target, o)) }
	}
	return []operation{
		{command: "logs web", route: "GET /v1/logs/web", call: logs("web", ganglion.LogOptions{})},
		{command: "logs shop"},
		{label: "logs web, with grants", command: "logs web", login: true},
		{command: "logs noisy/0", route: "GET /v1/logs/noisy?copy=0", call: logs("noisy/0", ganglion.LogOptions{}), floor: "cat ../h?/data/output/noisy/0/stdout*.log"},
		{command: "logs noisy -n 10", route: "GET /v1/logs/noisy?tail=10", call: logs("noisy", ganglion.LogOptions{Tail: 10})},
		{command: "logs noisy --since 1s", route: "GET /v1/logs/noisy?since=1s", call: logs("noisy", ganglion.LogOptions{Since: time.Second})},
		{
			command: "logs noisy --until 1s -n 10", prepare: "date -u -d '1 second ago' +%FT%TZ", route: "GET /v1/logs/noisy?tail=10&until_time=$PREPARED",
			call: func(m *costMesh) error {
				return logs("noisy", ganglion.LogOptions{Tail: 10, UntilTime: time.Now().Add(-time.Second)})(m)
			},
		},
		{
			command: "logs noisy --grep id=00000777", route: "GET /v1/logs/noisy?grep=id%3D00000777",
			call: logs("noisy", ganglion.LogOptions{Grep: "id=00000777"}), floor: "grep id=00000777" + files,
		},
		{command: "logs loud --grep status=500|id=00000777", floor: "grep -E 'status=500|id=00000777'" + files},
		{command: "logs noisy --runs", route: "GET /v1/runs/noisy", call: func(m *costMesh) error { _, _, err := m.Runs(m.ctx, "noisy", 0); return err }},
		{command: "logs web --requests", route: "GET /v1/requests/web", call: func(m *costMesh) error {
			_, _, err := m.Requests(m.ctx, "web", ganglion.LogOptions{})
			return err
		}},
		{command: "logs web --requests --grep /order/17", route: "GET /v1/requests/web?grep=/order/17"},
	}
}

// readsOfFiles need no mesh.
func readsOfFiles() []operation {
	return []operation{
		{command: "validate shop.hcl mesh.hcl"},
		{command: "fmt shop.hcl"},
		{command: "convert ./mailer.service"},
		{command: "compose blog.yaml"},
		{command: "snapshot inspect saved.snap", prepare: "test -e saved.snap || ganglion snapshot save saved.snap"},
	}
}

// changesOfApps wait until the change is carried out, except for their routes.
func changesOfApps() []operation {
	const applySite = "ganglion apply --set site declared.hcl"
	site := numbered(siteApp, 0, 5)
	apply := func(file, project string) func(*costMesh) error {
		return func(m *costMesh) error { return m.apply(file, project) }
	}
	control := func(verb ganglion.Verb) func(*costMesh) error {
		return func(m *costMesh) error { return awaitChange(m.Control(m.ctx, verb, "worker")) }
	}
	return []operation{
		{label: "apply, unchanged", command: "apply --set shop shop.hcl", call: apply("shop.hcl", "shop")},
		{
			label: "apply, a release without copies", command: "apply --set site declared.hcl", declared: site,
			route: `POST /v1/apply {"set":"site","intents":$INTENTS}`, call: apply("declared.hcl", "site"),
		},
		{label: "apply, an update of one copy", command: "apply declared.hcl", declared: workerApp, call: apply("declared.hcl", "")},
		{
			label: "apply, an unchanged package", command: "apply package.hcl", prepare: "ganglion show packed || ganglion apply package.hcl",
			call: apply("package.hcl", ""), floor: "find tree -printf '%s %T@\n'",
		},
		{
			command: "rollback page0 --yes", declared: site, prepare: applySite, route: "POST /v1/apps/page0/rollback {}",
			call: func(m *costMesh) error { return awaitChange(m.Rollback(m.ctx, "page0", api.RollbackRequest{})) },
		},
		{
			command: "rollback site --yes", declared: site, prepare: applySite, route: "POST /v1/sets/site/rollback {}",
			call: func(m *costMesh) error {
				change, err := m.RollbackSet(m.ctx, "site", api.SetRollbackRequest{})
				if err != nil {
					return err
				}
				return errorOf(change.Wait(m.ctx, 0))
			},
		},
		{
			command: "delete brief --yes", declared: sleepers("brief", 0), prepare: "ganglion apply declared.hcl", route: "DELETE /v1/apps/brief",
			call: func(m *costMesh) error { return awaitChange(m.Delete(m.ctx, "brief")) },
		},
		{
			command: "delete preview --yes", declared: numbered(sleepers("preview%d", 0), 0, 5), prepare: "ganglion apply --set preview declared.hcl",
			call: func(m *costMesh) error { return awaitChange(m.DeleteSet(m.ctx, "preview")) },
		},
		{command: "stop worker", prepare: "ganglion start worker --detach", route: "POST /v1/apps/worker/stop", call: control(ganglion.Stop)},
		{command: "start worker", prepare: "ganglion stop worker", route: "POST /v1/apps/worker/start", call: control(ganglion.Start)},
		{command: "restart worker", prepare: "ganglion start worker", route: "POST /v1/apps/worker/restart", call: control(ganglion.Restart)},
		{
			command: "scale worker 2", prepare: "ganglion start worker; ganglion scale worker 1", route: `POST /v1/apps/worker/scale {"count":2}`,
			call: func(m *costMesh) error { return awaitChange(m.Scale(m.ctx, "worker", 2)) },
		},
		{command: "dismiss web", route: "POST /v1/apps/web/dismiss", call: func(m *costMesh) error { return m.Dismiss(m.ctx, "web") }},
		{command: "run web -- true"},
	}
}

func changesOfData() []operation {
	const tar = "mkdir floor$N; tar -C tree -cf - . | tar -C floor$N -xf -; sync -f floor$N"
	const fillVolume = "test -e filled || { ganglion cp tree files:data/filled; touch filled; }"
	return []operation{
		{command: "cp tree files:data/tree$N", prepare: "sync -f .", floor: tar, call: func(m *costMesh) error {
			return m.CopyTo(m.ctx, m.path("tree"), "files", m.expand("data/tree$N"), ganglion.CopyOptions{})
		}},
		{command: "cp files:data/filled tree$N", prepare: fillVolume + "; sync -f .", floor: tar, call: func(m *costMesh) error {
			return m.CopyFrom(m.ctx, "files", "data/filled", m.path("tree$N"), ganglion.CopyOptions{})
		}},
		{command: "move db $PREPARED --yes", prepare: "if test -d data/apps/db/0; then echo h2; else echo h1; fi"},
		{command: "backup now db"},
		{command: "backup mesh"},
		{command: "artifact push small", prepare: "echo $N >small", call: func(m *costMesh) error { return errorOf(m.PushPackage(m.ctx, m.path("small"))) }},
		{
			command: "artifact remove $PREPARED --yes", prepare: "echo $N >small; ganglion artifact push small | grep -om1 'sha256:[0-9a-f]*'",
			route: "DELETE /v1/artifacts/$PREPARED", call: func(m *costMesh) error { return m.RemovePackage(m.ctx, m.prepared) },
		},
		{command: "artifact prune --yes", route: "POST /v1/artifacts/prune {}", call: callWith((*ganglion.Client).PrunePackages, api.ArtifactPrune{})},
	}
}

func changesOfTheMesh() []operation {
	const createToken = "ganglion token create --role operator --grant write:shop"
	const twoValues = "echo 1$N | ganglion secret set word; echo 2$N | ganglion secret set word"
	setSecret := func(name string, req api.SetSecretRequest) func(*costMesh) error {
		return func(m *costMesh) error { return awaitChange(m.SetSecret(m.ctx, m.expand(name), req)) }
	}
	rule := api.ReflexAbout{Name: "short"}
	return []operation{
		{
			command: "secret set set$N", stdin: "a value", route: `POST /v1/secrets/set$N {"value":"YSB2YWx1ZQ=="}`,
			call: setSecret("set$N", api.SetSecretRequest{Value: []byte("a value")}),
		},
		{command: "secret generate random$N", route: `POST /v1/secrets/random$N {"generate":true}`, call: setSecret("random$N", api.SetSecretRequest{Generate: true})},
		{command: "secret rollback word", prepare: twoValues, route: `POST /v1/secrets/word {"rollback":true}`, call: setSecret("word", api.SetSecretRequest{Rollback: true})},
		{command: "secret rollout word", prepare: twoValues + " --no-rollout", route: `POST /v1/secret-rollout {"names":["word"]}`, call: func(m *costMesh) error {
			return awaitChange(m.RollOutSecrets(m.ctx, "word"))
		}},
		{command: "secret delete gone --yes", prepare: "ganglion secret generate gone", route: "DELETE /v1/secrets/gone", call: func(m *costMesh) error {
			return m.DeleteSecret(m.ctx, "gone")
		}},
		{
			label: "token create, with grants", command: "token create --role operator --grant write:shop",
			route: `POST /v1/tokens {"role":"operator","grants":[{"can":"write","project":"shop"}]}`,
			call:  callWith((*ganglion.Client).CreateToken, api.TokenRequest{Role: "operator", Grants: []topology.Grant{{Can: topology.CanWrite, Project: "shop"}}}),
		},
		{
			command: "token revoke $PREPARED", prepare: createToken + ` -o json | grep -o '"id": *"[^"]*' | cut -d'"' -f4`,
			route: "DELETE /v1/tokens/$PREPARED", call: func(m *costMesh) error { return errorOf(m.RevokeToken(m.ctx, m.prepared)) },
		},
		{label: "login", command: "login $ADDR --dir login$N --token $PREPARED", prepare: createToken},
		{command: "emit deployed", route: `POST /v1/local/events {"name":"deployed"}`, call: callWith((*ganglion.Client).Emit, "deployed")},
		{command: "reflex mute short --for 1s", route: `POST /v1/local/reflexes/mute {"name":"short","for_ms":1000}`, call: func(m *costMesh) error {
			return m.Local().MuteReflex(m.ctx, api.ReflexMute{ReflexAbout: rule, ForMS: 1000})
		}},
		{command: "reflex unmute short", prepare: "ganglion reflex mute short --for 1m"},
		{command: "reflex reset short", route: `POST /v1/local/reflexes/reset {"name":"short"}`, call: func(m *costMesh) error { return m.Local().ResetReflex(m.ctx, rule) }},
		{
			command: "freeze --app page0", prepare: "ganglion thaw", route: `POST /v1/freeze {"apps":["page0"]}`,
			call: callWith((*ganglion.Client).Freeze, api.FreezeRequest{Apps: []string{"page0"}}),
		},
		{command: "thaw", prepare: "ganglion freeze --app page0", route: "POST /v1/thaw {}", call: callWith((*ganglion.Client).Thaw, api.ThawRequest{})},
		{
			command: "mesh set link_mtu=1400", prepare: "ganglion mesh set link_mtu=1420", route: `POST /v1/mesh {"link_mtu":1400}`,
			call: callWith((*ganglion.Client).SetMesh, api.MeshSettings{LinkMTU: 1400}),
		},
	}
}
