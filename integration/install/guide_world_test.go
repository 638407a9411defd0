//go:build linux

package install

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"strings"

	"github.com/ganglion-mesh/ganglion/integration/images"
	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/integration/virtual"
	"github.com/ganglion-mesh/ganglion/internal/data/restic/restictest"
	"github.com/ganglion-mesh/ganglion/internal/ingress/certificates/pebbletest"
)

const (
	worldAddr  = officeNet + "100"
	worldNames = "acme-v02.api.letsencrypt.org registry-1.docker.io index.docker.io s3.example.com ntfy.sh"

	// resticInSources removes restic, and offers it in a source of apt.
	resticInSources = `mkdir -p /srv/apt/tree/DEBIAN /srv/apt/tree/usr/bin; cd /srv/apt; cp /usr/bin/restic tree/usr/bin
		dpkg-query --status restic | grep -E '^(Package|Version|Architecture|Maintainer|Description):' | tee Packages >tree/DEBIAN/control
		dpkg-deb -Znone --build tree restic.deb; dpkg --purge restic
		printf 'Filename: ./restic.deb\nSize: %s\nSHA256: %.64s\n' $(wc -c <restic.deb) "$(sha256sum restic.deb)" >>Packages
		echo 'deb [trusted=yes] file:/srv/apt ./' >/etc/apt/sources.list`
)

// world stands in for the services that the guide names: pebble, docker-registry, MinIO and a webhook.
// They answer on the switch, and /etc/hosts of each machine leads there.
type world struct {
	*office
	pebble *pebbletest.Authority
	s3     restictest.Server
	hook   virtual.Webhook
	roots  string // PEM
}

func openWorld(o *office) *world {
	ns := "/run/netns/" + o.lan
	w := &world{office: o, s3: restictest.S3(o.T)}
	w.pebble = pebbletest.Start(o.T, pebbletest.Config{IP: worldAddr, In: func(f func() error) error { return rig.In(ns, f) }})
	registry := images.StartRegistry(o.T, images.RegistryOptions{})
	registry.Push(o.T, images.Archive(o.T, "nginx"), "library/nginx:latest")

	cert := o.laptop.must("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-noenc", "-keyout", "/run/key", "-subj", "/CN=world",
		"-addext", "subjectAltName=DNS:"+strings.ReplaceAll(worldNames, " ", ",DNS:"))
	pair, err := tls.X509KeyPair([]byte(cert), []byte(o.laptop.must("cat", "/run/key")))
	if err != nil {
		o.Fatal(err)
	}
	w.roots = cert + "\n" + w.pebble.Root + w.pebble.IssuingRoot()
	trusted := x509.NewCertPool()
	trusted.AppendCertsFromPEM([]byte(w.roots))

	mux := http.NewServeMux()
	mux.Handle("acme-v02.api.letsencrypt.org/directory", &httputil.ReverseProxy{
		Rewrite: func(r *httputil.ProxyRequest) { r.Out.URL, _ = url.Parse(w.pebble.URL); r.Out.Host = "" },
		Transport: &http.Transport{
			TLSClientConfig: &tls.Config{RootCAs: trusted},
			DialContext: func(ctx context.Context, network, addr string) (net.Conn, error) {
				return rig.DialIn(ctx, ns, network, addr)
			},
		},
	})
	mux.Handle("/v2/", &httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) {
		r.SetURL(&url.URL{Scheme: "http", Host: registry.Addr})
		r.Out.SetBasicAuth(registry.User, registry.Password)
	}})
	mux.Handle("s3.example.com/", httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: strings.Split(w.s3.Location, "/")[2]}))
	mux.HandleFunc("ntfy.sh/a-topic-that-nobody-guesses", func(rw http.ResponseWriter, r *http.Request) {
		r.URL.Path = "/topic"
		w.hook.ServeHTTP(rw, r)
	})
	l, err := rig.ListenIn(ns, "tcp", worldAddr+":443")
	if err != nil {
		o.Fatal(err)
	}
	server := &http.Server{Handler: mux}
	go server.Serve(tls.NewListener(l, &tls.Config{Certificates: []tls.Certificate{pair}}))
	o.Cleanup(func() { server.Close() })
	w.connect(o.laptop)
	return w
}

func (w *world) connect(h *host) {
	h.must("sh", "-ec", `echo "$0" >>/etc/hosts; echo "$1" >/etc/ssl/certs/ca-certificates.crt`, worldAddr+" "+worldNames, w.roots)
}

// rent boots a fresh machine.
func (w *world) rent(name string) *host {
	h := w.box(name)
	w.connect(h)
	h.must("sh", "-ec", resticInSources)
	return h
}

// point sets the DNS record of the shop.
func (w *world) point(h *host) {
	w.pebble.Record("shop.example.com. A " + h.addr)
	w.laptop.must("sh", "-ec", `sed -i /shop.example/d /etc/hosts; echo $0 shop.example.com >>/etc/hosts`, h.addr)
}
