package compose

import (
	"fmt"
	"strings"
	"testing"
)

// routesOf converts a service with these keys. It returns its routes with their ports, and the notes.
func routesOf(t *testing.T, keys string, o Options) (routes, notes string, err error) {
	t.Helper()
	o.Direct = true
	result, err := convert(t, "services:\n  web:\n    image: web\n    "+strings.ReplaceAll(keys, "\n", "\n    ")+"\n", o)
	var list []string
	for _, a := range result.Intents.Normalize().Apps {
		for _, r := range a.Routes {
			list = append(list, fmt.Sprintf("%v:%d %s", r, a.Ports[r.Port].Static, r.TLS))
		}
	}
	return strings.Join(list, ", "), fmt.Sprint(result.Notes), err
}

func TestRouteExtensionIsConvertedToIngressRoutes(t *testing.T) {
	for keys, want := range map[string]string{
		"x-ganglion-route: App.Example.com":                                                                    "app.example.com:0 auto", // the image's port
		"expose: [3000]\nx-ganglion-route: a.example.com/api/":                                                 "a.example.com/api:3000 auto",
		"ports: ['81:80', '82:80', '53:53/udp']\nx-ganglion-route: a.main.internal":                            "a.main.internal:80 mesh",
		"expose: [80]\nx-ganglion-route: [a.example.com, {name: b.example.com, path: /b, port: 90, tls: off}]": "a.example.com:80 auto, b.example.com/b:90 off",
	} {
		for _, o := range []Options{{}, {HostNetwork: true, Dev: true}} {
			if got, _, err := routesOf(t, keys, o); got != want || err != nil {
				t.Errorf("%s: %q, %v; want %q", keys, got, err, want)
			}
		}
	}
	for keys, want := range map[string]string{
		"x-ganglion-route: https://a.example.com":               "leave out the scheme",
		"x-ganglion-route: {name: a.example.com, port: http}":   "the number in the container",
		"x-ganglion-route: {host: a.example.com}":               `"host"`,
		"x-ganglion-route: {name: [a.example.com]}":             "takes one value",
		"x-ganglion-route: {name: a.test, clients: []}":         "names no network",
		"x-ganglion-route: {name: a.test, clients: ['::1', x]}": `"x" is not an IP address`,
		"x-ganglion-route: {name: a.test, redirect: a.test}":    "to itself",
		"x-ganglion-route: {name: a.test, sticky: maybe}":       "true or false",
		"x-ganglion-route: {port: 80}":                          "not a DNS name",
		"expose: [80, 90]\nx-ganglion-route: a.example.com":     "has 2 ports",
		"x-ganglion-route: [a.example.com, a.example.com]":      "twice",
		"network_mode: none\nx-ganglion-route: a.example.com":   "cannot reach",
		"x-ganglion-route: {name: a.example.com, tls: 'true'}":  "or the name of a secret",
	} {
		if _, _, err := routesOf(t, keys, Options{Accept: []string{AcceptAll}}); err == nil ||
			!strings.Contains(err.Error(), want) || !strings.Contains(err.Error(), "compose.yaml:") {
			t.Errorf("%s: %v; want a line with %q", keys, err, want)
		}
	}
}

// TestRoutesOfProxyLabelsAreSuggested: labels declare nothing, and the offered line works as printed.
func TestRoutesOfProxyLabelsAreSuggested(t *testing.T) {
	const router, port = "\n  - traefik.http.routers.web.", "\n  - traefik.http.services.other.loadbalancer.server.port=3000"
	for labels, want := range map[string]string{
		router + "rule=Host(`a.example.com`)" + port:                                                "a.example.com:3000 auto",
		router + "rule=Host(`a.example.com`,`b.example.com`) && PathPrefix(`/x/`)":                  "a.example.com/x:0 auto, b.example.com/x:0 auto",
		router + "rule=Host(`a.example.com`) || HostRegexp(`.+`)":                                   "a.example.com:0 auto",
		router + "rule=Host(`a.example.com`) && Method(`GET`)":                                      "",
		router + "rule=Host(`a.example.com`)" + router + "service=api@internal":                     "",
		router + "rule=Host(`a.example.com`)\n  - traefik.enable=false":                             "",
		router + "rule=Host(`a b'`)":                                                                "a:0 mesh",
		"\n  caddy: a.example.com, http://b.example.com\n  caddy.reverse_proxy: '{{upstreams 80}}'": "a.example.com:80 auto, b.example.com:80 off",
		"\n  caddy_1: '*.a.example.com'\n  caddy_1.reverse_proxy: '/api/* {{upstreams}}'":           "*.a.example.com/api:0 auto",
		"\n  caddy: a.example.com\n  caddy.respond: hello":                                          "",
	} {
		declared, notes, err := routesOf(t, "labels:"+labels, Options{})
		_, offer, offered := strings.Cut(strings.TrimSuffix(notes, "]"), ", add ")
		if declared != "" || err != nil || offered != (want != "") {
			t.Errorf("%s: routes %q, notes %s, %v", labels, declared, notes, err)
		} else if got, _, err := routesOf(t, offer, Options{}); got != want || err != nil {
			t.Errorf("%s: %s gives %q, %v; want %q", labels, offer, got, err, want)
		}
	}
	if _, notes, _ := routesOf(t, "labels:"+router+"rule=Host(`a.example.com`)"+router+"middlewares=auth", Options{}); !strings.Contains(notes, "passwords") {
		t.Errorf("no word of the middleware: %s", notes)
	}
}
