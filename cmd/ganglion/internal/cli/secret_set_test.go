package cli

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/integration/virtual"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/hidden"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

func TestApplyUploadsLocalSecrets(t *testing.T) {
	virtual.Run(t, virtual.Config{Hosts: 1, Seed: 1, Surge: 1, Live: map[string]int{"db": 1}}, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		mesh := client.New(hidden.With(client.Config{}, m.Hosts[0].Client))
		declare := func(set, value, mode string) client.Declaration {
			db := virtual.App("db", 1)
			db.Secrets, db.Run.Env = map[string]intent.Secret{"pw": {}}, map[string]string{"URL": "pg://" + intent.SecretValue("pw") + "@db", "MODE": mode}
			return client.Declaration{Set: set, Intents: intent.Intents{Apps: []intent.App{db}}, Secrets: map[string][]byte{"pw": []byte(value), "unused": nil}}
		}
		// applies checks that plan and apply have the same changes, and that db then has the value.
		applies := func(d client.Declaration, want string) {
			t.Helper()
			before, _ := mesh.Secrets(t.Context())
			plan, err := mesh.Plan(t.Context(), d, client.WhatIf{})
			if after, _ := mesh.Secrets(t.Context()); err != nil || fmt.Sprint(before) != fmt.Sprint(after) {
				t.Fatalf("plan: %v; secrets %v, then %v", err, before, after)
			}
			change, err := mesh.Apply(t.Context(), d)
			if err == nil {
				_, err = change.Wait(t.Context(), 0)
			}
			if err != nil {
				t.Fatal(err)
			}
			var got []string
			for _, c := range plan.Changes {
				got = append(got, c.Op+" "+c.Name)
			}
			if strings.Join(got, ", ") != want || fmt.Sprint(plan.Changes) != fmt.Sprint(change.Response.Changes) {
				t.Errorf("plan %v, apply %v, want %s", plan.Changes, change.Response.Changes, want)
			}
			spec := m.Hosts[0].Kernel().Running()[0].Spec
			if !slices.ContainsFunc(spec.Secrets, func(s workload.Secret) bool {
				return s.Env == "URL" && string(s.Value) == "pg://"+string(d.Secrets["pw"])+"@db"
			}) || spec.Env["URL"] != "" {
				t.Errorf("db has %v and %v", spec.Secrets, spec.Env)
			}
		}
		refused := func(d client.Declaration, want string) {
			t.Helper()
			before, _ := mesh.Secrets(t.Context())
			_, err1 := mesh.Plan(t.Context(), d, client.WhatIf{})
			_, err2 := mesh.Apply(t.Context(), d)
			if after, _ := mesh.Secrets(t.Context()); strings.Count(fmt.Sprint(err1, err2), want) != 2 || fmt.Sprint(before) != fmt.Sprint(after) {
				t.Errorf("plan: %v; apply: %v; want %q; secrets %v, then %v", err1, err2, want, before, after)
			}
		}
		refused(declare("", "first-value", "a"), "only with a set")
		refused(declare("shop", "", "a"), "is empty")
		applies(declare("shop", "first-value", "a"), "add db, add pw")
		applies(declare("shop", "first-value", "a"), "")
		applies(declare("shop", "second-value", "b"), "change db, change pw")
		if history, err := mesh.History(t.Context(), "db"); err != nil || len(history) != 2 {
			t.Errorf("a new value with a changed app is not one version: %v, %v", history, err)
		}
		for _, line := range []string{"show db", "status db -o json", "why db", "history db", "secret list -o json"} {
			if got, _ := onMesh(t, m, "", strings.Fields(line)...); got.code != 0 || strings.Contains(got.out, "-value") {
				t.Errorf("%s: %+v", line, got)
			}
		}
		broken := declare("shop", "third-value", "b")
		broken.Intents.Apps[0].Secrets["missing"] = intent.Secret{}
		refused(broken, `no secret "missing"`)
		other := declare("wiki", "third-value", "b")
		other.Intents.Apps[0].Name = "wiki-db"
		refused(other, "secret pw: it belongs to project shop")

		expect(t, m, 0, "rolled out", "by-hand", "secret set pw")
		refused(declare("shop", "second-value", "b"), "secret pw: a user has set another value")
		applies(declare("shop", "by-hand", "b"), "")
		applies(declare("shop", "second-value", "b"), "change db, change pw")

		expect(t, m, 0, "shop", "", "secret list")
		expect(t, m, 0, "", "", "delete db --yes")
		virtual.Sleep(time.Minute)
		expect(t, m, 0, "shop (kept until", "", "secret list")
	})
}
