package proxy

import (
	"bufio"
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

// serveVariable makes the test binary serve its value, a benchServer, so that the Server has a
// process of its own like the proxies beside it.
const serveVariable = "GANGLION_TEST_PROXY"

type benchServer struct {
	Plain, Secure string
	Copy          netip.AddrPort
	Routes        int
	PEM           []byte
}

func TestMain(m *testing.M) {
	if config := os.Getenv(serveVariable); config != "" {
		var b benchServer
		if err := json.Unmarshal([]byte(config), &b); err != nil {
			panic(err)
		}
		b.serve()
	}
	m.Run()
}

func (b benchServer) serve() {
	table := web(Backend{Addr: b.Copy, Version: "v1"})
	for i := 1; i < b.Routes; i++ {
		// Half are other names, and half are other paths of the name that is asked for.
		route := Route{Name: fmt.Sprint("app", i, ".test"), Path: "/", App: fmt.Sprint("app", i), Port: "http"}
		if i%2 == 0 {
			route.Name, route.Path = "web.test", "/"+route.App
		}
		table.Routes = append(table.Routes, route)
		table.Backends[route.Target()] = []Backend{{Addr: b.Copy, Version: "v1"}}
	}
	go ReleaseMemory(context.Background())
	s := New(slog.Default())
	s.SetTable(table)
	s.SetCertificates(map[string][]byte{"web.test": b.PEM})
	plain, _ := net.Listen("tcp", b.Plain)
	secure, _ := net.Listen("tcp", b.Secure)
	panic(s.Serve(context.Background(), plain, secure))
}

// contender is a proxy in a process of its own.
type contender struct {
	name, plain, secure string
	pid                 int
}

type bench struct {
	*testing.B
	dir, copy string
	pem       []byte
	upload    []byte // the body of each request of HTTP/1
}

func (b bench) contender(name string) *contender {
	plain, secure := listenOnLoopback(b), listenOnLoopback(b)
	defer plain.Close()
	defer secure.Close()
	return &contender{name: name, plain: plain.Addr().String(), secure: secure.Addr().String()}
}

func (b bench) start(c *contender, cmd *exec.Cmd, env ...string) *contender {
	cmd.Env, cmd.Dir = append(os.Environ(), env...), b.dir
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	var said strings.Builder
	cmd.Stderr = &said
	must(b, cmd.Start())
	b.Cleanup(func() {
		cmd.Process.Kill()
		if cmd.Wait(); b.Failed() && said.Len() > 0 {
			b.Logf("%s: %s", c.name, &said)
		}
	})
	c.pid = cmd.Process.Pid
	for _, address := range []string{c.plain, c.secure} {
		waittest.For(b, c.name+" listens", func() error {
			conn, err := net.Dial("tcp", address)
			if err == nil {
				conn.Close()
			}
			return err
		})
	}
	return c
}

func (b bench) file(name, text string) string {
	path := filepath.Join(b.dir, name)
	must(b, os.WriteFile(path, []byte(text), 0o600))
	return path
}

func (b bench) ours(name string, routes int) *contender {
	c := b.contender(name)
	config, err := json.Marshal(benchServer{c.plain, c.secure, netip.MustParseAddrPort(b.copy), routes, b.pem})
	must(b, err)
	self, err := os.Executable()
	must(b, err)
	return b.start(c, exec.Command(self), serveVariable+"="+string(config))
}

func (b bench) nginx(name, upstream, location string) *contender {
	c := b.contender(name)
	config := b.file(name+".conf", fmt.Sprintf(`daemon off; master_process off; pid %[1]s.pid; events { worker_connections 4096; }
		http {
			access_log off; keepalive_requests 1000000; %[2]s
			client_body_temp_path t; proxy_temp_path t; fastcgi_temp_path t; uwsgi_temp_path t; scgi_temp_path t;
			server {
				listen %[3]s; listen %[4]s ssl; ssl_protocols TLSv1.3; ssl_certificate web.pem; ssl_certificate_key web.pem;
				location / { %[5]s }
			}
		}`, name, upstream, c.plain, c.secure, location))
	return b.start(c, exec.Command("nginx", "-p", b.dir, "-e", "stderr", "-c", config))
}

func (b bench) nginxAsProxy() *contender {
	return b.nginx("nginx", "upstream copy { server "+b.copy+"; keepalive 64; keepalive_requests 1000000; }", `
		proxy_pass http://copy; proxy_http_version 1.1; proxy_set_header Connection ""; proxy_set_header Host $http_host;
		proxy_set_header X-Forwarded-For $remote_addr; proxy_set_header X-Real-Ip $remote_addr;
		proxy_set_header X-Forwarded-Host $http_host; proxy_set_header X-Forwarded-Proto $scheme;`)
}

func (b bench) caddy() *contender {
	c := b.contender("caddy")
	config := b.file("caddy.json", fmt.Sprintf(`{
		"admin": {"disabled": true, "config": {"persist": false}}, "logging": {"logs": {"default": {"level": "ERROR"}}},
		"apps": {"tls": {"certificates": {"load_files": [{"certificate": "web.pem", "key": "web.pem"}]}}, "http": {"servers": {
			"plain": {"listen": [%[1]q], %[3]s}, "secure": {"listen": [%[2]q], "tls_connection_policies": [{}], %[3]s}}}}}`,
		c.plain, c.secure, `"automatic_https": {"disable": true}, "protocols": ["h1", "h2"], "routes": [{"match": [{"host": ["web.test"]}],
			"handle": [{"handler": "reverse_proxy", "upstreams": [{"dial": "`+b.copy+`"}]}]}]`))
	return b.start(c, exec.Command("caddy", "run", "--config", config), "XDG_DATA_HOME="+b.dir, "XDG_CONFIG_HOME="+b.dir)
}

// cpu returns the time that all threads of the process have run, in user space and in the kernel.
func (c *contender) cpu(b bench) time.Duration {
	var ts unix.Timespec
	must(b, unix.ClockGettime(int32(^c.pid<<3|2), &ts)) // as clock_getcpuclockid makes it
	return time.Duration(ts.Nano())
}

// megabytes returns the resident memory without mapped files.
func (c *contender) megabytes(b bench) float64 {
	status, err := os.ReadFile(fmt.Sprint("/proc/", c.pid, "/status"))
	must(b, err)
	_, rest, _ := strings.Cut(string(status), "RssAnon:")
	kB, err := strconv.ParseFloat(strings.Fields(rest)[0], 64)
	must(b, err)
	return kB * 1024 / 1e6
}

// connect opens a connection, and returns a function that makes one request on it. That is a POST if b has an upload.
func (c *contender) connect(b bench, protocol string) (request func() error, _ io.Closer) {
	address := c.secure
	if protocol == "http" {
		address = c.plain
	}
	conn, err := net.Dial("tcp", address)
	must(b, err)
	if protocol != "http" {
		conn = tls.Client(conn, &tls.Config{
			ServerName: "web.test", InsecureSkipVerify: true, NextProtos: []string{strings.Replace(protocol, "https", "http/1.1", 1)},
		})
	}
	check := func(resp *http.Response, err error) error {
		if err != nil {
			return err
		}
		if body, _ := io.ReadAll(resp.Body); string(body) != "hello" {
			return fmt.Errorf("%s answered %s %q", c.name, resp.Status, body)
		}
		return nil
	}
	if protocol == "h2" {
		transport := &http.Transport{ForceAttemptHTTP2: true, DialTLSContext: func(context.Context, string, string) (net.Conn, error) { return conn, nil }}
		return func() error { return check((&http.Client{Transport: transport}).Get("https://web.test/page")) }, conn
	}
	const head = " /page HTTP/1.1\r\nHost: web.test\r\nUser-Agent: bench\r\nAccept: */*\r\n"
	message := []byte("GET" + head + "\r\n")
	if b.upload != nil {
		message = fmt.Appendf(nil, "POST%sContent-Length: %d\r\n\r\n%s", head, len(b.upload), b.upload)
	}
	answers := bufio.NewReader(conn)
	return func() error {
		conn.Write(message)
		return check(http.ReadResponse(answers, nil))
	}, conn
}

// cost returns the microseconds of CPU time a request, on kept connections.
func (c *contender) cost(b bench, protocol string) float64 {
	const connections = 32
	each := 50
	if len(b.upload) > bufferSize {
		each = 5
	}
	var requests []func() error
	for range connections {
		request, conn := c.connect(b, protocol)
		defer conn.Close()
		requests = append(requests, request)
	}
	load := func(n int) {
		var clients sync.WaitGroup
		for _, request := range requests {
			clients.Go(func() {
				for range n {
					if err := request(); err != nil {
						b.Error(err)
						return
					}
				}
			})
		}
		clients.Wait()
	}
	load(3)
	before := c.cpu(b)
	load(each)
	return float64((c.cpu(b) - before).Microseconds()) / float64(connections*each)
}

// idle returns the megabytes that 1,000 connections add, after one request on each.
// It measures at once, and again when the proxy has had the time to release memory.
func (c *contender) idle(b bench, protocol string) (first, later float64) {
	before := c.megabytes(b)
	for range 1000 {
		request, conn := c.connect(b, protocol)
		defer conn.Close()
		must(b, request())
	}
	first = c.megabytes(b) - before
	time.Sleep(3 * quietTime)
	return first, c.megabytes(b) - before
}

func newBench(tb *testing.B, programs ...string) bench {
	for _, program := range programs {
		if _, err := exec.LookPath(program); err != nil {
			tb.Skip("needs " + program + ": make bench installs it")
		}
	}
	b := bench{B: tb, dir: tb.TempDir(), pem: selfSigned(tb, "web.test")}
	b.file("web.pem", string(b.pem))
	b.copy = b.nginx("copy", "", `return 200 hello;`).plain
	return b
}

func median(values []float64) float64 { return slices.Sorted(slices.Values(values))[len(values)/2] }

// BenchmarkCPU loads the proxies in turns, so that a busy machine affects all alike. Each ratio is
// the median of the ratios within a round.
func BenchmarkCPU(tb *testing.B) {
	b := newBench(tb, "nginx", "caddy")
	ours, many, caddy := b.ours("ours", 10), b.ours("1000-routes", 1000), b.caddy()
	nginx := b.nginxAsProxy()
	for _, protocol := range []string{"http", "https"} {
		costs := map[*contender][]float64{}
		for range 15 {
			for _, c := range []*contender{nginx, ours, many, caddy} {
				costs[c] = append(costs[c], c.cost(b, protocol))
			}
		}
		for c, rounds := range costs {
			b.ReportMetric(median(rounds), protocol+"-"+c.name+"-µs")
		}
		ratio := func(c, floor *contender, bound float64) {
			var ratios []float64
			for i := range costs[c] {
				ratios = append(ratios, costs[c][i]/costs[floor][i])
			}
			name := protocol + "-" + c.name + "/" + floor.name
			b.ReportMetric(median(ratios), name)
			b.Logf("%s: %.2f (%.0f/%.0f µs)", name, median(ratios), median(costs[c]), median(costs[floor]))
			if median(ratios) > bound {
				b.Errorf("%s is above %.2f", name, bound)
			}
		}
		ratio(ours, nginx, 3.5)
		ratio(ours, caddy, 1)
		ratio(many, ours, 1.2)
	}
}

// BenchmarkUploads measures the CPU time of a POST in turns, as BenchmarkCPU does for a GET.
func BenchmarkUploads(tb *testing.B) {
	b := newBench(tb, "nginx")
	app := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { // nginx would answer before it has the body
		if n, _ := io.Copy(io.Discard, r.Body); n > 0 && n == r.ContentLength {
			io.WriteString(w, "hello")
		}
	}))
	defer app.Close()
	b.copy = app.Listener.Addr().String()
	ours, nginx := b.ours("ours", 10), b.nginxAsProxy()

	for name, size := range map[string]int{"1kB": 1e3, "1MB": 1e6} {
		b.upload = make([]byte, size)
		var ourCosts, nginxCosts, ratios []float64
		for i := range 7 {
			ourCosts, nginxCosts = append(ourCosts, ours.cost(b, "http")), append(nginxCosts, nginx.cost(b, "http"))
			ratios = append(ratios, ourCosts[i]/nginxCosts[i])
		}
		b.ReportMetric(median(ourCosts), name+"-ours-µs")
		b.ReportMetric(median(nginxCosts), name+"-nginx-µs")
		b.ReportMetric(median(ratios), name+"-ours/nginx")
	}
	b.ReportMetric(0, "ns/op")
}

func BenchmarkIdleConnections(tb *testing.B) {
	b := newBench(tb, "nginx", "caddy")
	for _, protocol := range []string{"http", "https", "h2"} {
		first, later := b.ours("ours", 10).idle(b, protocol)
		_, caddy := b.caddy().idle(b, protocol)
		b.ReportMetric(later, protocol+"-ours-MB")
		b.ReportMetric(caddy, protocol+"-caddy-MB")
		b.Logf("%s: %.0f MB, at first %.0f MB; Caddy %.0f MB", protocol, later, first, caddy)
		if later > 40 {
			b.Errorf("1,000 idle connections with %s take more than 40 MB", protocol)
		}
	}
}
