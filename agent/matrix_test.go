package agent

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
	"github.com/ganglion-mesh/ganglion/internal/trust"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

var updateDocs = flag.Bool("update", false, "rewrite the generated parts of SECURITY.md and of the pages on files and routes")

// The generated part of SECURITY.md lies between these lines.
const (
	matrixBegin = "<!-- Generated: go test -tags heavy ./agent -run TestAccessToEveryRouteAndPortMatchesTheSecurityDocument -update -->\n"
	matrixEnd   = "<!-- End of the generated part. -->\n"
)

// column is one caller of the matrix.
type column struct {
	name  string
	id    *trust.Identity // nil: no certificate
	token string          // id of an operator's token
	about string          // the host that its requests are about, if not h2
	voter *host           // the caller, if it is a Raft server
	// project is the project that the app must be in. Other callers would delete the app, so this one is measured after them.
	project string
}

// tls returns the caller's side of a connection. It verifies no server, so that every refusal
// is the agent's.
func (c column) tls(protos ...string) *tls.Config {
	cfg := &tls.Config{InsecureSkipVerify: true, NextProtos: protos}
	if c.id != nil {
		cred := c.id.Credentials()
		cfg.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			pair, err := tls.X509KeyPair(cred.CertPEM, cred.KeyPEM)
			return &pair, err
		}
	}
	return cfg
}

func (c column) at(t *testing.T, h *host) credential {
	tr := &http.Transport{TLSClientConfig: c.tls(trust.ALPNH2), ForceAttemptHTTP2: true}
	t.Cleanup(tr.CloseIdleConnections)
	return credential{name: c.name, base: "https://" + h.addr(), client: &http.Client{Transport: tr, Timeout: time.Minute}}
}

// TestAccessToEveryRouteAndPortMatchesTheSecurityDocument calls every route and port of real agents as every kind of caller, and
// compares the outcome with SECURITY.md, and each route's right with its page. The requests are about host h2 and the app "none".
func TestAccessToEveryRouteAndPortMatchesTheSecurityDocument(t *testing.T) {
	t.Parallel()
	hosts := startStar(t, 3)
	h1 := hosts[0]
	revoked := h1.login(t, operatorToken("eve", topology.CanWrite))
	ended := revokeDuringStreams(t, hosts, revoked)
	worker := memberOf(h1.addWorker(t, "w1", 3).agent).self.Identity
	otherID := mesh.NewID()
	other, err := trust.NewAuthority(otherID, "test")
	if err != nil {
		t.Fatal(err)
	}
	holder := func(name string, can topology.Can, apps ...string) column {
		req := operatorToken("ann", can, apps...)
		req.Unconfined = req.Rights().Confined
		o := h1.login(t, req)
		return column{name: name, id: o.id, token: o.token.ID}
	}
	pipeline := operatorToken("ci", topology.CanWrite, "none")
	confined := h1.login(t, pipeline)
	onCall := h1.login(t, api.TokenRequest{Role: trust.RoleOperator, Grants: []topology.Grant{{Can: topology.CanOperate, Project: "none"}}})
	columns := []column{
		{name: "no certificate"},
		{name: "other mesh", id: signed(t, other, otherID, trust.RoleAgent, "h2")},
		{name: "host", id: memberOf(hosts[1].agent).self.Identity},
		{name: "other host", id: memberOf(hosts[2].agent).self.Identity},
		{name: "voter", id: memberOf(h1.agent).self.Identity, voter: h1},
		{name: "worker", id: worker, about: "w1"},
		{name: "other worker", id: worker},
		holder("read", topology.CanRead),
		holder("write", topology.CanWrite),
		holder("read the app", topology.CanRead, "none"),
		{name: "operate its project", id: onCall.id, token: onCall.token.ID, project: "none"},
		holder("write the app", topology.CanWrite, "none"),
		holder("write another app", topology.CanWrite, "non"),
		{name: "confined to the app", id: confined.id, token: confined.token.ID},
		{name: "revoked", id: revoked.id, token: revoked.token.ID},
	}
	comparePublished(t, portTable(t, h1, columns)+"\n"+routeTable(t, hosts, columns, ended))
	compareRightsOfRoutes(t, memberOf(h1.agent).api.Routes())
}

func comparePublished(t *testing.T, tables string) {
	const file = "../SECURITY.md"
	text, err := os.ReadFile(file)
	before, rest, _ := strings.Cut(string(text), matrixBegin)
	published, after, found := strings.Cut(rest, matrixEnd)
	if err != nil || !found {
		t.Fatalf("%s has no generated part: %v", file, err)
	}
	switch tables = "\n" + tables + "\n"; {
	case *updateDocs:
		if err := os.WriteFile(file, []byte(before+matrixBegin+tables+matrixEnd+after), 0o644); err != nil {
			t.Fatal(err)
		}
	case published != tables:
		t.Errorf("%s differs from the agents; if they are right, run this test with -update. Measured:%s", file, tables)
	}
}

func tableHead(columns []column, first ...string) string {
	for _, c := range columns {
		first = append(first, c.name)
	}
	return tableRow(first...) + strings.Repeat("|---", len(first)) + "|\n"
}

func tableRow(cells ...string) string { return "| " + strings.Join(cells, " | ") + " |\n" }

// measure returns the cells of a table. It measures many at once, because some calls wait.
func measure(rows, columns int, served func(row, column int) bool) [][]string {
	cells, slots := make([][]string, rows), make(chan struct{}, 10) // an agent allows an address 32 handshakes at once
	var calls sync.WaitGroup
	for row := range rows {
		cells[row] = slices.Repeat([]string{"-"}, columns)
		for column := range columns {
			slots <- struct{}{}
			calls.Go(func() {
				defer func() { <-slots }()
				if served(row, column) {
					cells[row][column] = "yes"
				}
			})
		}
	}
	calls.Wait()
	return cells
}

// routeTable has one row for the routes with the same right and the same outcomes. The row with most routes of a right does not
// list them, because the pages on the API do.
func routeTable(t *testing.T, hosts []*host, columns []column, ended map[string]bool) string {
	h1 := hosts[0]
	var leader, nonVoter []credential
	for _, c := range columns {
		leader, nonVoter = append(leader, c.at(t, h1)), append(nonVoter, c.at(t, hosts[2]))
	}
	all := memberOf(h1.agent).api.Routes()
	join := aJoin(t, h1)
	serves := func(row, i int) bool {
		route, c := all[row].Pattern, columns[i]
		method, path, body := harmless(t, route, join, cmp.Or(c.token, columns[7].token))
		if c.about != "" {
			path, body = aboutWorker(t, route, path, body, c.about)
		}
		served := isServed(leader[i].call(t, method, path, body))
		if c.token != "" && isServed(nonVoter[i].call(t, method, path, body)) != served {
			t.Errorf("%s as %s: the leader serves it: %v; a host that is no voter differs", route, c.name, served)
		}
		return served
	}
	outcomes := measure(len(all), len(columns), func(row, i int) bool { return columns[i].project == "" && serves(row, i) })

	last := slices.IndexFunc(columns, func(c column) bool { return c.project != "" })
	app := intent.App{Name: "none", Count: new(0), Run: intent.Run{Command: []string{"/bin/true"}}}
	apply := api.ApplyRequest{Intents: intent.Intents{Apps: []intent.App{app}}, Set: columns[last].project}
	if err := h1.Post(t.Context(), "/v1/apply", nil, apply, nil); err != nil {
		t.Fatal(err)
	}
	for row, cells := range measure(len(all), 1, func(row, _ int) bool { return serves(row, last) }) {
		outcomes[row][last] = cells[0]
	}

	routes := map[string]map[string][]string{} // by right, and then by outcomes
	for i, route := range all {
		cells := strings.Join(outcomes[i], " | ")
		if ended[route.Pattern] {
			cells += " (ends)"
		}
		if routes[route.Right] == nil {
			routes[route.Right] = map[string][]string{}
		}
		routes[route.Right][cells] = append(routes[route.Right][cells], "`"+route.Pattern+"`")
	}

	var rows []string
	for right, byOutcomes := range routes {
		usual := slices.MaxFunc(slices.Sorted(maps.Keys(byOutcomes)), func(a, b string) int {
			return len(byOutcomes[a]) - len(byOutcomes[b])
		})
		for cells, list := range byOutcomes {
			slices.Sort(list)
			names := strings.Join(list, ", ")
			switch {
			case len(byOutcomes) == 1:
				names = "all"
			case cells == usual:
				names = "all others"
			}
			rows = append(rows, tableRow(right, cells, names))
		}
	}
	slices.Sort(rows)
	return tableHead(append(slices.Clone(columns), column{name: "routes"}), "right") + strings.Join(rows, "")
}

func isServed(_ int, code api.Code) bool {
	return !slices.Contains([]api.Code{forbidden, "refused", api.CodeRemoved, api.CodeDenied}, code)
}

// harmless returns the request of endpoints for a route.
func harmless(t *testing.T, route string, join trust.JoinRequest, token string) (method, path string, body any) {
	method, path, _ = strings.Cut(route, " ")
	switch route {
	case "POST /v1/enrol":
		return method, path, join
	case "GET /v1/operators/{id}":
		return method, "/v1/operators/" + token, nil
	}
	for _, e := range endpoints {
		if e.route == route {
			return method, cmp.Or(e.path, path), e.body
		}
	}
	t.Errorf("%s has no request in endpoints", route)
	return method, path, nil
}

// aboutWorker turns a request of harmless into one about a worker.
func aboutWorker(t *testing.T, route, path string, body any, name string) (string, any) {
	switch route {
	case "POST /v1/hosts/{host}/drain", "POST /v1/hosts/{host}/undrain", "POST /v1/hosts/{host}/remove":
		return strings.Replace(strings.Fields(route)[1], "{host}", name, 1), "not valid"
	case "GET /v1/status":
		return "/v1/status?app=none", nil
	}
	text, err := json.Marshal(body)
	if err != nil {
		t.Error(err)
	}
	return strings.ReplaceAll(path, "h2", name), json.RawMessage(strings.ReplaceAll(string(text), `"h2"`, `"`+name+`"`))
}

// revokeDuringStreams opens every kind of stream at the leader and at a host that is no voter,
// and revokes the operator's token. It returns the routes whose streams the agents have ended.
func revokeDuringStreams(t *testing.T, hosts []*host, o operator) map[string]bool {
	app := sleeper("web", 0)
	app.Count, app.PerHost = nil, true
	hosts[0].apply(t, app)
	copies := hosts[0].awaitReady(t, "web", len(hosts)).Copies
	ctx, cancel := context.WithTimeout(t.Context(), operatorEndsWithin)
	defer cancel()
	var reading sync.WaitGroup
	ended := map[string]bool{}
	for _, h := range []*host{hosts[0], hosts[2]} {
		here := copies[slices.IndexFunc(copies, func(c topology.CopyStatus) bool { return c.Host == h.cfg.Name })].ID
		c := column{id: o.id}.at(t, h)
		for route, path := range map[string]string{
			"GET /v1/events": "/v1/events?follow=true", "GET /v1/local/events": "/v1/local/events?follow=true",
			"GET /v1/logs/{app}": "/v1/logs/web?follow=true", "GET /v1/local/logs/{app}/{n}": "/v1/local/logs/" + here + "?follow=true",
			"POST /v1/exec/{app}": "/v1/exec/web", "POST /v1/local/exec/{app}/{n}": "/v1/local/exec/" + here,
		} {
			resp := openStream(ctx, t, c, strings.Fields(route)[0], path)
			ended[route] = true
			reading.Go(func() {
				defer resp.Body.Close()
				if _, err := io.Copy(io.Discard, resp.Body); err != nil || !strings.Contains(resp.Trailer.Get(wire.HeaderDenied), "revoked") {
					t.Errorf("%s at %s after the revocation: %v, trailer %v", route, h.cfg.Name, err, resp.Trailer)
				}
			})
		}
	}
	awaitCommands(t, 4)
	if err := hosts[1].Delete(t.Context(), "/v1/tokens/"+o.token.ID, nil); err != nil {
		t.Error(err)
	}
	reading.Wait()
	awaitCommands(t, 0)
	return ended
}

// operatorEndsWithin is shorter than the time after which a stream ends for lack of a leader.
const operatorEndsWithin = 25 * time.Second

// besideCopy is the command that the streams of exec run.
func besideCopy() []string { return []string{"sleep", "1000." + strconv.Itoa(os.Getpid())} }

// awaitCommands waits until n processes run besideCopy.
func awaitCommands(t *testing.T, n int) {
	waittest.For(t, "commands beside copies", func() error {
		procs, err := os.ReadDir("/proc")
		procs = slices.DeleteFunc(procs, func(p os.DirEntry) bool {
			line, _ := os.ReadFile("/proc/" + p.Name() + "/cmdline")
			return !bytes.HasSuffix(line, []byte(strings.Join(besideCopy(), "\x00")+"\x00")) || bytes.Count(line, []byte{0}) != 2
		})
		if err != nil || len(procs) != n {
			return fmt.Errorf("%d run, want %d (%v)", len(procs), n, err)
		}
		return nil
	})
}

func openStream(ctx context.Context, t *testing.T, c credential, method, path string) *http.Response {
	var body io.Reader
	if method == http.MethodPost {
		r, w := io.Pipe()
		context.AfterFunc(ctx, func() { w.Close() })
		start, _ := json.Marshal(api.ExecStart{Command: besideCopy()})
		go wire.WriteFrame(w, wire.FrameStart, start) //nolint:errcheck // the answer shows a failure
		body = r
	}
	req, err := http.NewRequestWithContext(ctx, method, c.base+path, body)
	if err != nil {
		t.Fatal(err)
	}
	resp, err := c.client.Do(req)
	if err != nil || resp.StatusCode != http.StatusOK {
		t.Fatalf("%s: %v, %+v", path, err, resp)
	}
	return resp
}

// portTable has a row for each protocol that certificates guard. A protocol serves a caller if
// it answers the caller's first message.
func portTable(t *testing.T, h *host, columns []column) string {
	m := memberOf(h.agent)
	ports := m.ports
	at := func(port int) string { return net.JoinHostPort("127.0.0.1", strconv.Itoa(port)) }
	ping := "CONNECT {\"verbose\":false,\"cluster\":\"" + m.self.MeshID() + "\"}\r\nPING\r\n"
	waittest.For(t, "NATS", func() error {
		if !(probe{addr: at(ports.NATS), plain: true, send: ping, want: "PONG"}).serves(t, columns[2]) {
			return io.EOF
		}
		return nil
	})
	appendEntries := m.raft.ServerID() + "\x00\x80" // an empty one, which Raft answers with an error
	probes := []probe{
		{name: "mesh: join and login", addr: h.addr(), proto: trust.ALPNJoin, send: "\x00\x00\x00\x02{}", want: "error"},
		{name: "mesh: API, see below", addr: h.addr(), proto: trust.ALPNH2, send: "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", want: "\x04"},
		{name: "mesh: Raft", addr: h.addr(), proto: trust.ALPNRaft, hello: "raft call", send: appendEntries, want: "protocol version"},
		{name: "mesh: renewal and gossip keys", addr: h.addr(), proto: trust.ALPNKeys, hello: "keys request", want: "{"},
		{name: "mesh: NATS", addr: h.addr(), proto: trust.ALPNNATS, send: ping, want: "PONG"},
		{name: "NATS, with TLS", addr: at(ports.NATS), plain: true, send: ping, want: "PONG"},
		{name: "NATS cluster", addr: at(ports.NATSCluster), send: ping, want: "PONG"},
	}
	table := tableHead(columns, "port")
	for i, cells := range measure(len(probes), len(columns), func(row, i int) bool { return probes[row].serves(t, columns[i]) }) {
		table += tableRow(append([]string{probes[i].name}, cells...)...)
	}
	return table
}

// probe is a first message of a protocol, and a part of its answer.
type probe struct {
	name, addr string
	proto      string // ALPN, if the port uses it
	plain      bool   // the server sends a line before the handshake
	hello      string // purpose of a message of trust.Send that precedes send
	send, want string
}

func (p probe) serves(t *testing.T, c column) bool {
	raw, err := net.Dial("tcp", p.addr)
	if err != nil {
		t.Logf("%s: %v", p.name, err)
		return false
	}
	defer raw.Close()
	_ = raw.SetDeadline(time.Now().Add(20 * time.Second))
	if p.plain {
		_, _ = bufio.NewReader(raw).ReadString('\n') // a failure shows in the handshake
	}
	conn := tls.Client(raw, c.tls(strings.Fields(p.proto)...))
	if err = conn.Handshake(); err == nil && p.hello != "" {
		err = c.greet(conn, p.hello)
	}
	if err == nil {
		_, err = conn.Write([]byte(p.send))
	}
	var got []byte
	for buf := make([]byte, 4096); err == nil && !bytes.Contains(got, []byte(p.want)); {
		var n int
		n, err = conn.Read(buf)
		got = append(got, buf[:n]...)
	}
	if os.IsTimeout(err) {
		t.Errorf("%s as %s: neither an answer nor a refusal: %q", p.name, c.name, got)
	}
	return bytes.Contains(got, []byte(p.want))
}

// greet sends the first message of a protocol, with all the proof that the caller has.
func (c column) greet(conn *tls.Conn, purpose string) error {
	if c.voter == nil {
		return trust.Send(conn, trust.Authority{}, purpose, struct{}{})
	}
	return trust.Send(conn, c.voter.authority(), purpose, map[string]string{"server": memberOf(c.voter.agent).raft.ServerID()})
}
