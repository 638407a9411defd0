//go:build linux

package https

import (
	"crypto/x509"
	"errors"
	"flag"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/integration/rig"
)

var withServers = flag.Bool("servers", false, "set the ingress beside nginx, in front of application servers")

// appServer is a server with few workers. Most have a short backlog or a short keep-alive time.
type appServer struct {
	name      string
	keepAlive time.Duration
	command   string
}

var appServers = []appServer{
	{"gunicorn", 0, "gunicorn -b :$PORT_HTTP -w 2 -t 120 --backlog 4 --max-requests 50 app:wsgi"},
	{"gthread", time.Second, "gunicorn -b :$PORT_HTTP --threads 2 --keep-alive 1 --max-requests 100 -t 120 app:wsgi"},
	{"uvicorn", time.Second, "/usr/bin/python3 -m uvicorn --host 0.0.0.0 --port $PORT_HTTP --lifespan off --no-access-log --timeout-keep-alive 1 app:asgi"},
	{"uwsgi", 0, "uwsgi --plugin python3 --http-socket :$PORT_HTTP -M -p 2 -l 4 -L -b 16384 --max-requests 50 --min-worker-lifetime 1 --die-on-term -w app:wsgi"},
	{"apache", time.Second, "/usr/sbin/apache2 -d $PWD -f apache.conf -DFOREGROUND"},
	{"php", 0, "env PHP_CLI_SERVER_WORKERS=2 php -q -S 0.0.0.0:$PORT_HTTP app.php"},
	{"puma", time.Second, "puma -e production -t 2:2 -C puma.rb -b tcp://0.0.0.0:$PORT_HTTP?backlog=4"},
	{"unicorn", 0, "unicorn -E none -c unicorn.rb"},
	{"node", 6 * time.Second, "node app.js"},
}

// nginxConf has Debian's defaults, but passes WebSockets and bodies of any size, and waits longer.
const nginxConf = `daemon off; master_process off; pid nginx.pid; events { worker_connections 4096; }
http {
	access_log off; client_max_body_size 0; proxy_read_timeout 3m;
	client_body_temp_path t; proxy_temp_path t; fastcgi_temp_path t; uwsgi_temp_path t; scgi_temp_path t;
	map $host $app { %s }
	server {
		listen 8443 ssl http2; ssl_certificate tls.pem; ssl_certificate_key tls.pem;
		location / { include /etc/nginx/proxy_params; proxy_pass http://$app; }
		location /ws { proxy_http_version 1.1; proxy_set_header Upgrade $http_upgrade; proxy_set_header Connection upgrade; proxy_pass http://$app; }
	}
}`

// Each server is an app of a real agent, and gets the same requests through nginx and through the ingress.
func TestIngressFailsNoMoreRequestsThanNginxForRealAppServers(t *testing.T) {
	if !*withServers {
		t.Skip("takes minutes: make servers runs it")
	}
	h, dir, roots := startServers(t)
	for _, s := range appServers {
		t.Run(s.name, func(t *testing.T) {
			t.Parallel()
			name := s.name + ".apps.test"
			nginx, ingress := newFront(h, roots, name, "8443"), newFront(h, roots, name, "443")
			for _, f := range []*front{nginx, ingress} {
				awaitAnswer(t, f.clients[0], f.url, "GET")
				f.mixed(s)
				f.idle(s)
				f.busy()
			}
			for kind, faults := range ingress.faults {
				report := t.Errorf
				if len(nginx.faults[kind]) >= len(faults) || strings.HasPrefix(kind, unbuffered) {
					report = t.Logf
				}
				report("%s: the ingress fails %d, nginx %d: %v", kind, len(faults), len(nginx.faults[kind]), faults[0])
			}
			for kind, faults := range nginx.faults {
				t.Logf("%s: nginx fails %d: %v", kind, len(faults), faults[0])
			}
			t.Logf("of %d requests the ingress fails %d, nginx %d", ingress.sent, ingress.failed, nginx.failed)
			if nginx.failed > nginx.sent/10 {
				t.Error("nginx fails too many for a comparison")
			}
			runs, err := os.ReadFile(filepath.Join(dir, s.name+".runs"))
			if err != nil {
				t.Fatal(err)
			}
			seen := map[string]bool{}
			for run := range strings.FieldsSeq(string(runs)) {
				if seen[run] {
					t.Errorf("%s ran twice", run)
				}
				seen[run] = true
			}
		})
	}
}

// copyServerFiles returns a directory with the files of testdata/servers, in which apps may write.
func copyServerFiles(t *testing.T) string {
	dir, err := os.MkdirTemp("", "servers") // the users of the apps cannot enter t.TempDir
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	if err := errors.Join(os.CopyFS(dir, os.DirFS("testdata/servers")), os.Chmod(dir, os.ModeSticky|0o777)); err != nil {
		t.Fatal(err)
	}
	return dir
}

func startServers(t *testing.T) (_ *rig.Host, dir string, _ *x509.CertPool) {
	dir, r := copyServerFiles(t), rig.New(t, 1)
	r.Start()
	h := r.Hosts[0]
	pair, roots := selfSigned(t, "*.apps.test")
	if out, err := h.Run("sh", "-c", `GANGLION_ADDR="unix:$1" "$0" secret set tls <"$2"`, h.Binary, h.Socket(), h.File("tls.pem", pair)); err != nil {
		t.Fatal(out, err)
	}
	var apps, upstreams strings.Builder
	for i, s := range appServers {
		fmt.Fprintf(&upstreams, "%s.apps.test %s:%d;", s.name, h.Addr, 9000+i)
		fmt.Fprintf(&apps, `app %q {
  run {
    command = ["sh", "-c", %q]
    env     = { RUNS = %q }
  }
  port "http" { static = %d }
  update { healthy_for = "100ms" }
  %s
}
`, s.name, "cd "+dir+" && exec "+s.command, filepath.Join(dir, s.name+".runs"), 9000+i, route(s.name+".apps.test", "tls"))
	}
	h.Must("apply", h.File("apps.hcl", apps.String()))
	h.Start(nil, "nginx.log", "nginx", "-p", h.Dir, "-e", "stderr", "-c", h.File("nginx.conf", fmt.Sprintf(nginxConf, &upstreams)))
	return h, dir, roots
}

// unbuffered marks requests beyond the documented limits of buffering. Their failures are only logged.
const unbuffered = "unbuffered: "

func (f *front) mixed(s appServer) {
	for kind, p := range map[string]probe{
		"GET":                    {method: "GET", target: "a/b%20c?d=e;f&g"},
		"unescaped characters":   {method: "GET", target: "a%2Fb|c?d[]={e}"},
		"GET with a body":        {method: "GET", size: 100},
		"HEAD":                   {method: "HEAD"},
		"OPTIONS":                {method: "OPTIONS"},
		"DELETE":                 {method: "DELETE"},
		"large header":           {method: "GET", cookie: 7000},
		"stream":                 {method: "GET", do: "stream"},
		"empty POST":             {method: "POST"},
		"small POST":             {method: "POST", size: 100},
		"large PUT":              {method: "PUT", size: 20e6},
		"empty without a length": {method: "POST", unsized: true},
		"small without a length": {method: "PATCH", size: 100, unsized: true},
		"large without a length": {method: "PUT", size: 5e6, unsized: true},
		"Expect":                 {method: "POST", size: 300e3, expect: true},
		"Expect, no length":      {method: "POST", size: 300e3, expect: true, unsized: true},
		"pause":                  {method: "POST", size: 300e3, pause: 5 * time.Second},
		"pause, no length":       {method: "POST", size: 300e3, pause: 5 * time.Second, unsized: true, json: true},
		"early answer":           {method: "POST", size: 100, do: "refuse"},
		"early answer, large":    {method: "PUT", size: 20e6, do: "refuse"},
		"early answer, medium":   {method: "PUT", size: 900e3, do: "refuse"},
		unbuffered + "size":      {method: "PUT", size: 20e6, unsized: true},
		unbuffered + "pause":     {method: "POST", size: 100, pause: 3 * time.Second, unsized: true},
	} {
		for _, c := range f.clients {
			f.ask(kind, c, p)
		}
	}
	if s.name == "uvicorn" {
		f.record("WebSocket", f.webSocket())
	}
	f.together(4, func(_ int, c *http.Client) { // some servers replace their workers meanwhile
		for range 25 {
			for _, p := range []probe{{method: "GET"}, order, {method: "HEAD"}, {method: "DELETE"}} {
				f.ask("back to back, "+p.method, c, p)
			}
		}
	})
}

var order = probe{method: "POST", size: 100}

// idle sends a POST around the moment at which the server closes a kept connection.
func (f *front) idle(s appServer) {
	for i := range 20 / max(1, s.keepAlive/time.Second) {
		f.ask("idle", f.clients[0], order)
		time.Sleep(s.keepAlive + (i-10)*200*time.Microsecond)
	}
}

// busy takes all workers for 35 s, and then sends more uploads than the backlog holds.
func (f *front) busy() {
	f.together(10, func(i int, c *http.Client) {
		if i < 2 {
			f.ask("long request", c, probe{method: "POST", sleep: 35})
			return
		}
		time.Sleep(time.Duration(i) * 500 * time.Millisecond)
		f.ask("busy", c, probe{method: "POST", size: 300e3, unsized: i%4 == 0})
	})
}

func (f *front) together(n int, send func(int, *http.Client)) {
	var all sync.WaitGroup
	for i := range n {
		all.Go(func() { send(i, f.clients[i%2]) })
	}
	all.Wait()
}
