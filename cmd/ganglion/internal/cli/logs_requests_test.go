package cli

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/integration/virtual"
	"github.com/ganglion-mesh/ganglion/internal/ingress/proxy"
)

// proxies are the ingresses of a virtual mesh, by host. The copy 2 of the app web refuses connections, and db has no copy.
type proxies map[string]*proxy.Server

// start must run in virtual time, because requests wait for the channels of a proxy.
func (p proxies) start(hosts ...string) {
	for _, host := range hosts {
		p[host] = proxy.New(slog.New(slog.DiscardHandler))
		p[host].SetDialer(func(context.Context, string, string) (net.Conn, error) { return nil, errors.New("refused") })
		p[host].SetTable(proxy.Table{
			Routes: []proxy.Route{
				{Name: "web.test", Path: "/", App: "web", Port: "http", Plain: true},
				{Name: "web.test", Path: "/secure", App: "web", Port: "http"},
				{Name: "db.test", Path: "/", App: "db", Port: "http", Plain: true},
			},
			Backends: map[string][]proxy.Backend{"web:http": {{Addr: netip.MustParseAddrPort("127.0.0.1:1"), Copy: 2, Version: "v7"}}},
		})
	}
}

func (p proxies) stored(host, app string) proxy.Records { return p[host].Requests(app) }

// get sends a request to the ingress of a host, and returns its id.
func (p proxies) get(host, url string) string {
	virtual.Sleep(time.Millisecond)
	w := httptest.NewRecorder()
	p[host].ServeHTTP(w, httptest.NewRequest(http.MethodGet, url, nil))
	return w.Header().Get("X-Request-Id")
}

func TestLogsListsTheRequestsOfAllHosts(t *testing.T) {
	p := proxies{}
	virtual.Run(t, virtual.Config{Hosts: 3, Workers: 1, Seed: 1, Uncounted: true, Requests: p.stored}, func(t *testing.T, m *virtual.Mesh) {
		p.start("h1", "h2", "h3")
		m.Form()
		for _, app := range []string{"web", "db"} {
			expect(t, m, 0, "is ready", declared(t, virtual.App(app, 1), "1"), "apply - --set shop")
		}
		expect(t, m, 0, "found no such request", "", "logs --requests web")
		a, b := p.get("h3", "http://web.test/cart?token=secret"), p.get("h1", "http://db.test/")
		virtual.Sleep(2 * time.Minute)
		c, d := p.get("h2", "http://web.test/secure/a"), p.get("h1", "http://web.test/secure/b")

		for args, want := range map[string][]string{
			"web": {a, c, d}, "shop": {a, b, c, d}, "shop --tail 3": {b, c, d}, "web --local": {d}, "web/2": {a}, "web --version v7": {a},
			"web --grep " + c: {c}, "shop --grep ^5..$": {a, b}, "web --grep /secure --tail 1": {d}, "web --grep cart --tail 1": {a},
			"web --grep secret": nil, "shop --since 1m": {c, d}, "shop --until 1m": {a, b},
		} {
			got, _ := onMesh(t, m, "", strings.Fields("logs -o json --requests "+args)...)
			var ids []string
			for line := range strings.Lines(got.out) {
				var r api.IngressRequest
				if err := json.Unmarshal([]byte(line), &r); err != nil {
					t.Fatal(err)
				}
				ids = append(ids, r.ID)
			}
			if got.code != 0 || got.errs != "" || !slices.Equal(ids, want) {
				t.Errorf("%s: want %v, got %+v", args, want, got)
			}
		}
		expect(t, m, 0, "h3       web  "+a+"  502     5.000s  web/2  v7       GET     /cart\n", "", "logs --requests web -o wide")
		expect(t, m, exitFailed, "nowhere", "", "logs --requests nowhere")
		expect(t, m, exitUsage, "--requests prints a list", "", "logs --requests web -f")
		expect(t, m, exitUsage, "from 1 to 10000", "", "logs --requests web --tail 10001")
		expect(t, m, exitUsage, "RE2", "", "logs --requests web --grep (")

		reader := m.Login(api.TokenRequest{Can: topology.CanRead, Apps: []string{"web"}})
		var list []api.IngressRequest
		if err := reader.Get(t.Context(), "/v1/requests/web", nil, &list); err != nil || len(list) != 3 {
			t.Errorf("the reader of web gets %v, %v", list, err)
		}
		for _, path := range []string{"/v1/requests/db", "/v1/local/requests/db"} {
			if err := reader.Get(t.Context(), path, nil, &list); api.CodeOf(err) != api.CodeDenied {
				t.Errorf("%s for the reader of web: %v", path, err)
			}
		}

		for range api.DefaultRequests {
			p.get("h2", "http://web.test/secure")
		}
		expect(t, m, 0, "these are the last 1000 requests", "", "logs --requests web")
		m.Host("h3").Crash()
		expect(t, m, 0, "the requests of host h3 are missing", "", "logs --requests shop -o json --grep "+a)
	})
}

func TestRequestsCannotControlTheTerminal(t *testing.T) {
	const text = "a\x1b[2J\nb\u202e"
	var out strings.Builder
	requestsTable([]api.IngressRequest{{ID: text, Method: text, Path: text, Copy: text, Version: text}}, true).write(&out, nil, 0)
	if strings.Count(out.String(), `a\x1b[2J\nb\u202e`) != 5 {
		t.Errorf("%q", &out)
	}
}
