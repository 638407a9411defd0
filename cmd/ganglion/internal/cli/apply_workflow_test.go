package cli

import (
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/integration/virtual"
	"github.com/ganglion-mesh/ganglion/internal/lib/hidden"
	"github.com/ganglion-mesh/ganglion/internal/wire"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
)

func TestGoProgramPrunesOnlyAfterTheNewServiceWorks(t *testing.T) {
	for _, oldLeader := range []bool{false, true} {
		onOneHost(t, func(t *testing.T, m *virtual.Mesh) {
			agent := wire.New("http://agent", &requestLog{next: m.Up()[0].Socket(), oldLeader: oldLeader}, "unix:h1")
			mesh := client.New(hidden.With(client.Config{LookupEnv: func(string) (string, bool) { return "", false }}, agent))
			apply := func(services string) error {
				d, err := mesh.Load(t.Context(), composeDir(t, "shop", services))
				if err != nil {
					t.Fatal(err)
				}
				d.Prune = true
				change, err := mesh.Apply(t.Context(), d)
				if err == nil {
					_, err = change.Wait(t.Context(), 0)
				}
				return err
			}

			if err := apply(service("web", "")); err != nil {
				t.Fatal(err)
			}
			for range 2 { // the second time, the new service exists, but has never worked
				err := apply(strings.Replace(service("site", ""), "[sleep]", `[exit, "1"]`, 1))
				if err == nil || !strings.Contains(err.Error(), "nothing was pruned") {
					t.Fatalf("the apply of a service that crashes: %v", err)
				}
				m.AwaitReady(time.Second, "shop-web", 1)
			}

			if err := apply(service("site", "")); err != nil {
				t.Fatal(err)
			}
			if in, err := mesh.Declared(t.Context(), client.Selection{}); err != nil || len(in.Apps) != 1 || in.Apps[0].Service != "site" {
				t.Errorf("after the new service works: %+v, %v", in.Apps, err)
			}
		})
	}
}

// requestLog records the requests of a client.
type requestLog struct {
	next      http.RoundTripper
	oldLeader bool // drop the parameters that a leader of release 0.6 ignores

	mu   sync.Mutex
	sent []string
}

func (l *requestLog) RoundTrip(r *http.Request) (*http.Response, error) {
	if query := r.URL.Query(); l.oldLeader {
		query.Del("deployed")
		query.Del("images")
		r = r.Clone(r.Context())
		r.URL.RawQuery = query.Encode()
	}
	l.mu.Lock()
	l.sent = append(l.sent, r.Method+" "+r.URL.Path)
	l.mu.Unlock()
	return l.next.RoundTrip(r)
}

// The transfer of a package or an image has requests of its own, which do not count.
func TestComposeApplyMakesAtMostFourRequestsBeforeItsCommit(t *testing.T) {
	onOneHost(t, func(t *testing.T, m *virtual.Mesh) {
		shop := func(release, other string) string {
			db := service("db", `environment: {RELEASE: `+release+`, DB_PASSWORD: "${PASSWORD}"}, volumes: [data:/data], ports: ["8080:80"]`)
			return composeDir(t, "shop", db+service(other, "")+dataVolume, ".env", "PASSWORD=s3cret-s3cret\n")
		}
		for _, args := range [][]string{{shop("a", "web")}, {shop("a", "web")}, {shop("b", "web")}, {"--prune", shop("b", "site")}} {
			var out strings.Builder
			requests := &requestLog{next: m.Up()[0].Socket()}
			c := &cli{
				in: strings.NewReader(""), out: &out, errs: &out, env: func(string) (string, bool) { return "", false },
				agent: wire.New("http://agent", requests, "unix:h1"),
			}
			if code := c.run(t.Context(), append([]string{"apply"}, args...)); code != 0 {
				t.Fatalf("apply %s: exit %d: %s", args, code, &out)
			}

			before := slices.DeleteFunc(requests.sent[:slices.Index(requests.sent, "POST /v1/apply")], func(r string) bool {
				return strings.Contains(r, "/v1/artifacts/sha256:") || strings.Contains(r, "/v1/images/sha256:")
			})
			if len(before) > 4 {
				t.Errorf("apply %s sends %d requests before its commit: %q", args, len(before), before)
			}
		}
	})
}

func TestPlanRefusesWhatApplyRefuses(t *testing.T) {
	inspect := func(_ string, req peerapi.InspectRequest) peerapi.Inspection {
		return peerapi.Inspection{Lacks: make([]state.Lack, len(req.Needs)), HasFiles: slices.Repeat([]bool{true}, len(req.Dirs))}
	}
	projectMesh(t, virtual.Config{Hosts: 1, Seed: 6, Uncounted: true, Inspect: inspect}, func(t *testing.T, m *virtual.Mesh) {
		onlyOnTheHost := declared(t, filesApp(filepath.Join("/var/lib", filepath.Base(filepath.Dir(t.TempDir())))), "1")
		for _, c := range []struct{ input, flags, refusal string }{
			{onlyOnTheHost, "--copy-data", "run the command on h1"},
			{"{}", "", "it declares nothing"},
		} {
			expect(t, m, exitFailed, c.refusal, c.input, "plan - "+c.flags)
			expect(t, m, exitUsage, c.refusal, c.input, "apply - "+c.flags)
		}
	})
}
