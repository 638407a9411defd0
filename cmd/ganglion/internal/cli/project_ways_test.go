package cli

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/integration/virtual"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/hidden"
)

// These tests run an operation on a project through the command, the Go client and HTTP, and expect the same of each.

// operation is one request in its three forms.
type operation struct {
	line string
	call func(context.Context, *client.Client) error
	path string
	body any
}

// way sends an operation, and returns the text of its error, or "".
type way func(*testing.T, *virtual.Mesh, operation) string

func clientOf(m *virtual.Mesh) *client.Client {
	return client.New(hidden.With(client.Config{}, m.Up()[0].Client))
}

func errorText(err error) string {
	if err == nil {
		return ""
	}
	return err.Error()
}

func byCommand(t *testing.T, m *virtual.Mesh, op operation) string {
	if got, _ := onMesh(t, m, "", strings.Fields(op.line)...); got.code != 0 {
		return fmt.Sprintf("exit %d: %s", got.code, got.errs)
	}
	return ""
}

func byGo(t *testing.T, m *virtual.Mesh, op operation) string {
	return errorText(op.call(t.Context(), clientOf(m)))
}

func byHTTP(t *testing.T, m *virtual.Mesh, op operation) string {
	err := m.Up()[0].Client.Post(t.Context(), op.path, nil, op.body, nil)
	virtual.Sleep(5 * time.Minute) // HTTP has no wait
	return errorText(err)
}

func inEachWay(t *testing.T, test func(*testing.T, way)) {
	for name, send := range map[string]way{"command": byCommand, "Go": byGo, "HTTP": byHTTP} {
		t.Run(name, func(t *testing.T) { test(t, send) })
	}
}

// expect checks that an operation fails with the given text, or succeeds if that is empty.
func (send way) expect(t *testing.T, m *virtual.Mesh, op operation, failure string) {
	t.Helper()
	if got := send(t, m, op); !strings.Contains(got, failure) || failure == "" && got != "" {
		t.Errorf("%s: the error is %q, want %q", op.line, got, failure)
	}
}

func awaitSet[R any](ctx context.Context, change *client.SetChange[R], err error) error {
	if err == nil {
		_, err = change.Wait(ctx, 0)
	}
	return err
}

var rollBackShop = operation{
	line: "rollback shop/", path: "/v1/sets/shop/rollback", body: struct{}{},
	call: func(ctx context.Context, c *client.Client) error {
		change, err := c.RollbackSet(ctx, "shop", api.SetRollbackRequest{})
		return awaitSet(ctx, change, err)
	},
}

func TestProjectRollsBackAlikeInEachWay(t *testing.T) {
	inEachWay(t, func(t *testing.T, send way) {
		onOneHost(t, func(t *testing.T, m *virtual.Mesh) {
			shop := func(password, more string) string {
				const env = `environment: {PASSWORD: "${PASSWORD}"}`
				return composeDir(t, "shop", service("db", env)+service("web", "depends_on: [db], "+env)+more, ".env", "PASSWORD="+password)
			}
			expect(t, m, 0, "", "", "apply "+shop("first", ""))
			expect(t, m, 0, "", "", "apply "+shop("second", ""))
			send.expect(t, m, rollBackShop, "")
			wantPassword(t, m, "first", "shop-db", "shop-web")
			keepsProcesses(t, m, "shop-db shop-web", func() { send.expect(t, m, rollBackShop, "") })

			expect(t, m, 0, "", "", "apply "+shop("first", service("cache", "")))
			keepsProcesses(t, m, "shop-db shop-web shop-cache", func() { send.expect(t, m, rollBackShop, "the last apply added shop-cache") })
		})
	})
}

func TestSecondRollbackOfAProjectWithOneAppChangesNothing(t *testing.T) {
	onOneHost(t, func(t *testing.T, m *virtual.Mesh) {
		for _, release := range []string{"a", "b"} {
			expect(t, m, 0, "", "", "apply "+composeDir(t, "shop", service("web", "environment: {RELEASE: "+release+"}")))
		}
		expect(t, m, 0, "shop-web goes back", "", "rollback shop/")
		keepsProcesses(t, m, "shop-web", func() { expect(t, m, 0, "nothing to roll back", "", "rollback shop/") })
	})
}

func TestRepeatedRequestToRollBackAProjectGetsItsFirstOutcome(t *testing.T) {
	onOneHost(t, func(t *testing.T, m *virtual.Mesh) {
		for _, others := range []string{"", "environment: {A: b}"} { // one log entry for one app, and one for two
			for _, release := range []string{"a", "b"} {
				db := service("db", strings.Replace(others, ": b", ": "+release, 1))
				expect(t, m, 0, "", "", "apply "+composeDir(t, "shop", db+service("web", "environment: {RELEASE: "+release+"}")))
			}
			var answers [2]string
			for i := range answers {
				var resp api.SetRollbackResponse
				if err := m.Hosts[0].PostOnce(t.Context(), rollBackShop.path, fmt.Sprint("key", len(others)), struct{}{}, &resp); err != nil {
					t.Fatal(err)
				}
				versions := map[string]string{}
				for _, app := range resp.Apps {
					versions[app.App] = fmt.Sprint(app.Versions[app.App], " at ", app.Revision)
				}
				answers[i] = fmt.Sprint(versions)
			}
			if answers[0] != answers[1] || !strings.Contains(answers[0], "shop-web") {
				t.Errorf("the answers are %q", answers)
			}
			virtual.Sleep(time.Minute)
		}
	})
}

func TestScheduledJobGoesBackByOneRelease(t *testing.T) {
	virtual.Run(t, virtual.Config{Hosts: 1, Seed: 1, Uncounted: true}, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		release := func(code int, name string) {
			t.Helper()
			web, job := virtual.App("shop-web", 1), virtual.App("shop-report", 1)
			job.Count, job.Schedule, job.Run.Command = nil, "@yearly", []string{"exit", "0"}
			web.Run.Env, job.Run.Env = map[string]string{"V": name}, map[string]string{"V": name}
			if code != 0 {
				web.Run.Command = []string{"exit", "1"}
			}
			expect(t, m, code, "", mustJSON(t, intent.Intents{Apps: []intent.App{web, job}}), "apply - --set shop")
		}
		wantReleases := func(expected string) {
			t.Helper()
			in, err := clientOf(m).Declared(t.Context(), client.Selection{Set: "shop"})
			if err != nil {
				t.Fatal(err)
			}
			want(t, "the releases of the job and of web", in.Apps[0].Run.Env["V"]+" "+in.Apps[1].Run.Env["V"], expected)
		}

		release(0, "r1")
		expect(t, m, 0, "its run is done", "", "restart shop-report")
		for _, name := range []string{"r2", "r3", "r4"} {
			release(0, name)
		}
		expect(t, m, 0, "", "", "rollback shop/")
		wantReleases("r3 r3")

		release(1, "broken")
		release(0, "r5")
		expect(t, m, 0, "", "", "rollback shop/")
		wantReleases("r3 r3")

		release(0, "r6")
		release(0, "r7")
		expect(t, m, 0, "", "", "rollback shop-report")
		wantReleases("r6 r7")
	})
}

func moveShop(host string) operation {
	req := api.SetMoveRequest{Host: host}
	return operation{
		line: "move shop/ " + host, path: "/v1/sets/shop/move", body: req,
		call: func(ctx context.Context, c *client.Client) error {
			change, err := c.MoveSet(ctx, "shop", req)
			return awaitSet(ctx, change, err)
		},
	}
}

func recoverShop(host string) operation {
	req := api.SetRecoverRequest{Host: host}
	return operation{
		line: "move shop/ " + host + " --from-mirror --yes", path: "/v1/sets/shop/recover", body: req,
		call: func(ctx context.Context, c *client.Client) error {
			change, err := c.RecoverSet(ctx, "shop", req)
			return awaitSet(ctx, change, err)
		},
	}
}

// withMirroredShop runs a test on three hosts, with two apps of a project that each have their own name in a mirrored file.
func withMirroredShop(t *testing.T, test func(t *testing.T, m *virtual.Mesh, wantDataOn func(host string))) {
	virtual.Run(t, virtual.Config{Hosts: 3, Seed: 1, Uncounted: true}, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		apps := []intent.App{virtual.App("shop-db", 1), virtual.App("shop-web", 1)}
		for i := range apps {
			apps[i].Volumes = map[string]intent.Volume{"data": {Mirror: &intent.Mirror{Every: 5 * intent.Second}}}
		}
		expect(t, m, 0, "", mustJSON(t, intent.Intents{Apps: apps}), "apply - --set shop")
		file := func(host, app string) string { return filepath.Join(m.Host(host).CopyDir(app+"/0"), "state/file") }
		for _, app := range apps {
			path := file(dataOfApp(m, app.Name).Host, app.Name)
			if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
				t.Fatal(err)
			}
			writeFile(t, path, app.Name)
		}

		test(t, m, func(host string) {
			t.Helper()
			for _, app := range apps {
				st, err := m.Status(t.Context(), app.Name)
				if err != nil || st.Ready != 1 || st.Copies[0].Host != host || st.Copies[0].State == topology.CopyLost {
					t.Errorf("%s is not ready on %s: %+v, %v", app.Name, host, st.Copies, err)
				}
				data, _ := os.ReadFile(file(host, app.Name))
				want(t, "the data of "+app.Name+" on "+host, string(data), app.Name)
			}
		})
	})
}

func TestProjectMovesAlikeInEachWay(t *testing.T) {
	inEachWay(t, func(t *testing.T, send way) {
		withMirroredShop(t, func(t *testing.T, m *virtual.Mesh, wantDataOn func(string)) {
			send.expect(t, m, moveShop("h3"), "")
			wantDataOn("h3")
			keepsProcesses(t, m, "shop-db shop-web", func() {
				send.expect(t, m, moveShop("h3"), "it has no data outside of host h3")
				send.expect(t, m, moveShop("h9"), `no host "h9"`)
				send.expect(t, m, recoverShop("h1"), "none of its copies has a mirror and a home that is off")
			})

			m.Host("h3").Crash()
			virtual.Sleep(30 * time.Second)
			send.expect(t, m, recoverShop("h3"), "host h3 does not answer")
			_, err := clientOf(m).RecoverSet(t.Context(), "shop", api.SetRecoverRequest{Host: "h1", Copies: []string{"shop-db/0"}})
			if !strings.Contains(errorText(err), "shop-web/0 has gone off since the preview") {
				t.Errorf("a recovery of more copies than agreed: %v", err)
			}
			send.expect(t, m, recoverShop("h1"), "")
			wantDataOn("h1")
		})
	})
}

func TestProjectStopsInOrderByCommandAndFromGo(t *testing.T) {
	stop := operation{line: "stop shop/", call: func(ctx context.Context, c *client.Client) error { return c.ControlSet(ctx, client.Stop, "shop", nil) }}
	for _, send := range []way{byCommand, byGo} {
		onOneHost(t, func(t *testing.T, m *virtual.Mesh) {
			expect(t, m, 0, "", "", "apply "+composeDir(t, "shop", service("db", "")+service("web", "depends_on: [db]")))
			done := make(chan struct{})
			go func() {
				defer close(done)
				send.expect(t, m, stop, "")
			}()
			for stopped := false; !stopped; virtual.Sleep(time.Millisecond) {
				select {
				case <-done:
					stopped = true
				default:
				}
				if db, web := len(processesOf(m, "shop-db")), len(processesOf(m, "shop-web")); web > db || stopped && db > 0 {
					t.Errorf("db has %d processes, and web %d", db, web)
				}
			}
		})
	}
}

func TestOperatorOfAllAppsDeletesTheirProjectFromGo(t *testing.T) {
	onOneHost(t, func(t *testing.T, m *virtual.Mesh) {
		expect(t, m, 0, "", "", "apply "+composeDir(t, "shop", service("db", "")+service("web", "depends_on: [db]")))
		operator := m.Login(api.TokenRequest{Can: topology.CanWrite, Apps: []string{"shop-db", "shop-web"}})
		change, err := client.New(hidden.With(client.Config{}, operator)).DeleteSet(t.Context(), "shop")
		if err == nil {
			_, err = change.Wait(t.Context(), 0)
		}
		if left := m.Hosts[0].Kernel().Running(); err != nil || len(left) > 0 || len(change.Response.Changes) != 2 {
			t.Errorf("%v; still running: %+v", err, left)
		}
	})
}

func TestMoveOfAProjectWithOneAppIsTheLeadersOperation(t *testing.T) {
	virtual.Run(t, virtual.Config{Hosts: 1, Seed: 1, Uncounted: true}, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		expect(t, m, 0, "is ready", declared(t, virtual.App("web", 1), "1"), "apply - --set shop")
		expect(t, m, 1, "move shop: it has no data outside of host h1", "", "move shop/ h1")
	})
}
