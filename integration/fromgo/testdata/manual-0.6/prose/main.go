// Command prose uses the Go names that the manual of 0.6 shows outside its programs. It is compiled, and never run.
package main

import (
	"context"
	"errors"
	"time"

	"github.com/ganglion-mesh/ganglion/agent"
	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/examples/postgres"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/intent/hcl"
)

func main() { agent.RunHelper() }

func use(...any) {}

// agent.md
func embed(ctx context.Context) bool {
	a, _ := agent.New(agent.Config{
		Name: "h1", Labels: map[string]string{"zone": "a"}, Seeds: []string{"h2"}, Init: true, Collector: []string{"collector"},
		Ports: agent.Ports{Gossip: 7946}, PortRange: [2]int{20000, 29999}, ReflexAddresses: map[string]string{"10.0.0.0/24": "eth0"},
		NATSStream: true, NATSStreamBounds: events.StreamBounds{Age: time.Hour, Bytes: 1 << 20},
	})
	return errors.Is(a.Run(ctx), agent.ErrSettings)
}

// go.md: "When a change fails"
func failure(err error) {
	if e, ok := errors.AsType[*client.ChangeError](err); ok {
		switch e.Outcome {
		case client.OutcomeRolledBack, client.OutcomeHeld, client.OutcomeFailed, client.OutcomeNoPlace, client.OutcomeStopped,
			client.OutcomeSuperseded, client.OutcomeTimedOut, client.OutcomeUnknown:
		}
	}
	switch api.CodeOf(err) {
	case api.CodeInvalid, api.CodeNotYet, api.CodeRejected, api.CodeNotFound, api.CodeNoLeader, api.CodeUnknown, api.CodeNoMesh,
		api.CodeRemoved, api.CodeDenied, api.CodeInternal:
	}
}

// go.md: "More calls"; secrets.md
func change(ctx context.Context, mesh *client.Client) {
	d, _ := mesh.Load(ctx, "compose.yaml")
	d, _ = mesh.LoadWith(ctx, "compose.yaml", client.LoadOptions{
		Set: "shop", Take: true, Pull: []string{"always"}, Offline: true,
		Project: client.ProjectOptions{
			Files: []string{"prod.yaml"}, Name: "shop", Profiles: []string{"debug"}, EnvFiles: []string{".env"}, Accept: []string{"all"},
			CopyData: true, Prune: true,
		},
	})
	d.Set, d.Secrets = "shop", map[string][]byte{"db-password": []byte("x")}
	d.CopyData, d.Data = true, []client.LocalData{{App: "db", Volume: "data", Dir: "./data"}}
	use(mesh.Plan(ctx, d, client.WhatIf{Lose: []string{"h2"}, Drain: []string{"h3"}}))

	prepared, _ := mesh.Prepare(ctx, d)
	defer prepared.Close()
	use(prepared.Plan(ctx, client.WhatIf{}))
	applied, _ := prepared.Apply(ctx)
	use(applied.Wait(ctx, time.Minute))

	program, _ := mesh.Live().Prepare(ctx, client.LiveDeclaration{Path: "./infra", Set: "infra", Approve: true})
	defer program.Close()
	use(program.Plan(ctx, client.WhatIf{}))
	stored, _ := program.Apply(ctx)
	use(stored.Wait(ctx, 0))

	use(mesh.Sets(ctx))
	deleted, _ := mesh.DeleteSet(ctx, "shop")
	use(deleted.Wait(ctx, 0))

	var batch *client.Batch = mesh.NewBatch("restart shop") // CHANGELOG.md
	use(batch.Control(client.Restart, "web"), batch.Commit(ctx))
}

// go.md: "More calls"
func observe(ctx context.Context, mesh *client.Client) {
	status, _ := mesh.Status(ctx, "web")
	apps, _ := mesh.Apps(ctx)
	troubles, _ := mesh.Troubles(ctx)
	use(status.Ready, apps[0].App, troubles[0].Level, troubles[0].Text)
	for list, err := range mesh.Watch(ctx, "web") {
		use(list[0].State, err)
	}
	for chunk, err := range mesh.Logs(ctx, "web", client.LogOptions{Follow: true, Tail: 10}) {
		use(chunk.Copy, chunk.Data, err)
	}
	for e := range mesh.Events(ctx, client.EventOptions{Filter: "rollout.>", Follow: true}) {
		payload, _ := e.Payload()
		use(payload.(*events.RolloutDone).Version)
	}

	stale := mesh.Stale()
	use(stale.Apps(ctx, ""))
	use(stale.Hosts(ctx))
	use(stale.Mesh(ctx))
	use(stale.Leaderless != nil)
}

// go.md: "reading and printing declarations as HCL"
func files() {
	in, _ := hcl.Parse("web.hcl", []byte(""))
	in, _ = hcl.ParsePath("infra")
	use(hcl.Print(in))
}

// reference/apps.md, services.md, secrets.md, hosts.md, cookbook.md, reference/notify.md, reflexes/senses.md
func declare(m *intent.Mesh) {
	db := m.App(intent.App{Name: m.Var("name", "db"), Volumes: map[string]intent.Volume{
		"data": {Mirror: &intent.Mirror{}, Backup: &intent.Backup{}},
	}})
	use([]string{
		db.Addr("pg"), db.Host("pg"), db.Port("pg"), intent.AppRef("cache").Addr("main"), intent.Literal("${HOME}"),
		intent.SecretPath("tls-key"), intent.SecretValue("db-password"),
	})
	m.Host(intent.Host{Name: "*"})
	m.Notify(intent.Notify{})
	m.Sense(intent.Sense{})
	m.Reflex(intent.Reflex{})
	m.BackupTarget(intent.BackupTarget{})
	m.Ingress(intent.Ingress{})
	use(postgres.Declare(m, postgres.Config{Name: "db", BackupTo: "offsite"}))
	use(intent.Millisecond, intent.Second, intent.Minute, intent.Hour, intent.KiB, intent.MiB, intent.GiB)
}

// live.md
func live(m *intent.Mesh, now intent.View) {
	host, web := now.Host("h2"), now.App("web")
	use(now.Hosts(), now.LostHosts(), now.Apps(), now.Sense("heat"), now.Time(time.Minute))
	use(host.Name, host.State(), host.Label("gpu"), host.Labels(), host.Vitals(), host.Sense("heat"))
	use(web.Exists(), web.Wanted(), web.Ready(), web.Rollout(), web.CPU(), web.Memory(), web.Metric("jobs_waiting"), web.Rate("requests_total"))
	use(web.Latency(intent.P50), web.Latency(intent.P90), web.Latency(intent.P95), web.Latency(intent.P99))
	failed := web.Requests().Where("code", "5xx")
	use([]float64{failed.Sum(), failed.Avg(), failed.Min(), failed.Max()}, failed.Labels("host"), failed.Samples(), failed.Known())

	m.Pin(intent.Run{Image: "postgres:17"})
	m.PinSource("./html")
	m.Limits(intent.LiveLimits{Changes: 30, LowerAfter: intent.Minute, MaxRemoved: 100})

	view, _ := intent.ParseView(nil)
	use(intent.Eval(live, view))
}
