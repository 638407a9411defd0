package sites

import (
	"bytes"
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/integration/images"
	"github.com/ganglion-mesh/ganglion/integration/rig"
)

func noise(size int) []byte {
	b := make([]byte, size)
	rand.Read(b)
	return b
}

// path is one way of a client to a copy.
type path struct {
	name      string
	from      *rig.Host
	addr, url string
}

// echo sends random bytes on a new connection, and expects them back.
func (p path) echo(size int, limit time.Duration) error {
	client := http.Client{Timeout: limit, Transport: &http.Transport{
		DisableKeepAlives: true,
		DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
			return p.from.Dial(ctx, network, p.addr)
		},
	}}
	sent := noise(size)
	resp, err := client.Post("http://"+p.url, "", bytes.NewReader(sent))
	if err != nil {
		return fmt.Errorf("%s from %s: %w", p.name, p.from.Name, err)
	}
	defer resp.Body.Close()
	if got, err := io.ReadAll(resp.Body); !bytes.Equal(got, sent) {
		return fmt.Errorf("%s from %s: %s with %d of %d bytes: %s", p.name, p.from.Name, resp.Status, len(got), size, fmt.Sprint(err))
	}
	return nil
}

// service returns the path to an app's service address, once the host knows a copy.
func (w *world) service(h *rig.Host, app string) path {
	p := path{name: "the service address of " + app, from: h, url: app}
	rig.Await(w.t, func() error {
		var have api.Services
		if err := h.Get("/v1/local/services", &have); err != nil {
			return err
		}
		service, _ := have.Service(app)
		port, _ := service.Port("http")
		if p.addr = fmt.Sprint(service.Addr, ":", port.Number); len(port.Backends) == 0 {
			return fmt.Errorf("%s has no backend of %s", h.Name, app)
		}
		return nil
	})
	return p
}

func (w *world) ingress(s site, h *rig.Host, app string) path {
	return path{"the route of " + app + " on " + h.Name, s.router, w.lan[h] + ":80", app + ".example.com"}
}

// awaitPaths waits until each path has passed six small requests in a row.
func (w *world) awaitPaths(paths ...path) {
	w.t.Helper()
	for _, p := range paths {
		rig.Await(w.t, func() (err error) {
			for i := 0; i < 6 && err == nil; i++ {
				err = p.echo(10, 3*time.Second)
			}
			return err
		})
	}
}

// awaitWeb waits until web answers in a site.
func (w *world) awaitWeb(s site) {
	w.t.Helper()
	for _, h := range s.hosts {
		w.awaitPaths(w.service(h, "web"), w.ingress(s, h, "web"))
	}
}

// published has the published port of each site's app with its own network.
var published = map[string]string{"a": "8081", "b": "8082"}

// deployTargets gives the last host of each site one app on its network, and one with its own.
func (w *world) deployTargets() {
	image, text := images.Variant(w.t, "static", map[string][]byte{"/echo": server(w.t)}), ""
	for _, s := range []site{w.a, w.b} {
		for network, publish := range map[string]string{"host": "", "own": fmt.Sprintf("publish = %q", published[s.name])} {
			text += fmt.Sprintf(`app "%s-%s" {
  run {
    image   = %q
    network = %[1]q
    command = ["/echo", ":9090"]
  }
  port "http" {
    static = 9090
    %[4]s
  }
  place { host = %q }
  update { healthy_for = "100ms" }
  route "%[1]s-%[2]s.example.com" { tls = "off" }
}
`, network, s.name, image, publish, s.hosts[len(s.hosts)-1].Name)
		}
	}
	h := w.b.hosts[1]
	h.Must("apply", h.File("targets.hcl", text))
}

// crossings returns each kind of path from one site to the targets of the other.
func (w *world) crossings(near, far site) []path {
	h := near.hosts[0]
	host, own, copyHere := w.service(h, "host-"+far.name), w.service(h, "own-"+far.name), w.service(h, "own-"+near.name)
	return []path{
		host, own, w.ingress(near, h, host.url), w.ingress(near, h, own.url),
		{"a copy to " + own.name, h, copyHere.addr, "copy/?via=http://" + own.addr},
		{"a copy to a port of a far host", h, copyHere.addr, "copy/?via=http://" + far.hosts[len(far.hosts)-1].Addr + ":9090"},
		{"a near published port", near.router, w.lan[h] + ":" + published[far.name], "port"},
		{"a far published port", h, far.hosts[0].Addr + ":" + published[far.name], "port"},
	}
}

// transfer sends a large body there and back on each path. The hosts first forget the MTUs that they have learnt.
func (w *world) transfer() {
	paths := append(w.crossings(w.a, w.b), w.crossings(w.b, w.a)...)
	for _, p := range paths {
		rig.Await(w.t, func() error { return p.echo(10, 3*time.Second) })
	}
	for _, h := range w.hosts {
		h.IP("route", "flush", "cache")
	}
	var all sync.WaitGroup
	for _, p := range paths {
		all.Go(func() {
			if err := p.echo(*kib<<10, 90*time.Second); err != nil {
				w.t.Error(err)
			}
		})
	}
	all.Wait()
}
