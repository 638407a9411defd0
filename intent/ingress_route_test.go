package intent

import (
	"math"
	"slices"
	"strings"
	"testing"
)

func routed(routes ...Route) App {
	return App{Name: "web", Run: Run{Command: []string{"/bin/web"}}, Ports: map[string]Port{"http": {}}, Routes: routes}
}

func TestRouteDefaults(t *testing.T) {
	for written, want := range map[Route]Route{
		{Name: "App.Example.COM."}:                {Name: "app.example.com", Path: "/", Port: "http", TLS: TLSAuto},
		{Name: "a.main.internal", Path: "/api/"}:  {Name: "a.main.internal", Path: "/api", Port: "http", TLS: TLSMesh},
		{Name: "wiki..", Path: "///"}:             {Name: "wiki", Path: "/", Port: "http", TLS: TLSMesh},
		{Name: "wiki"}:                            {Name: "wiki", Path: "/", Port: "http", TLS: TLSMesh},
		{Name: "notinternal.example", TLS: "pem"}: {Name: "notinternal.example", Path: "/", Port: "http", TLS: "pem"},
	} {
		a := routed(written)
		if got := a.WithDefaults().Routes[0]; got != want || a.Validate() != nil || a.Routes[0] != written {
			t.Errorf("%+v gives %+v, %v; want %+v", written, got, a.Validate(), want)
		}
		if a.Version() != routed().Version() {
			t.Errorf("%v changes the version", written)
		}
	}
}

func TestInvalidRoutesAreReported(t *testing.T) {
	const name = "a.example.com"
	changed := func(change func(*App)) App {
		a := routed(Route{Name: name})
		change(&a)
		return a
	}
	for want, a := range map[string]App{
		"leave out the scheme":  routed(Route{Name: "https://" + name}),
		"is an IP address":      routed(Route{Name: "10.0.0.1"}),
		"xn--":                  routed(Route{Name: "bücher.example"}),
		"is not a DNS name":     routed(Route{Name: "a.*.example.com"}),
		"accept no wildcard":    routed(Route{Name: "*.com"}),
		"at most 253":           routed(Route{Name: strings.Repeat("a.", 200) + "com"}),
		`"/api/*" is not`:       routed(Route{Name: name, Path: "/api/*"}),
		`"/a/../b" is not`:      routed(Route{Name: name, Path: "/a/../b"}),
		`"api" is not`:          routed(Route{Name: name, Path: "api"}),
		"the name of a secret":  routed(Route{Name: name, TLS: "false"}),
		`did you mean "http"`:   routed(Route{Name: name, Port: "htp"}),
		"names no network":      routed(Route{Name: name, Clients: " "}),
		`"office" is not an IP`: routed(Route{Name: name, Clients: "10.0.0.0/8 office"}),
		"redirect to itself":    routed(Route{Name: name, Redirect: name}),
		"more than a DNS name":  routed(Route{Name: name, Redirect: "https://example.com"}),
		"declared twice":        routed(Route{Name: name}, Route{Name: "A.example.com", Path: "/"}),
		"one certificate":       routed(Route{Name: name}, Route{Name: name, Path: "/b", TLS: TLSOff}),
		"at most 256":           routed(make([]Route, MaxRoutes+1)...),
		"declares none":         changed(func(a *App) { a.Ports = nil }),
		"has 2 ports":           changed(func(a *App) { a.Ports["admin"] = Port{} }),
		"needs TCP":             changed(func(a *App) { a.Ports["http"] = Port{Protocol: ProtocolUDP} }),
		"a job gets no request": changed(func(a *App) { a.Once = true }),
		"5 is not a share":      changed(func(a *App) { a.Update.MaxErrorRate = 5 }),
		"NaN is not a share":    changed(func(a *App) { a.Update.MaxErrorRate = math.NaN() }),
	} {
		if err := a.Validate(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v; want %q", err, want)
		}
	}
}

// TestRollbackKeepsTheDeclaredRoutes: a rollback keeps the declared routes, at ports that its version has.
func TestRollbackKeepsTheDeclaredRoutes(t *testing.T) {
	old := routed(Route{Name: "a.example.com", Port: "http"})
	old.Ports["admin"] = Port{}
	now := routed(Route{Name: "a.example.com", Port: "web"}, Route{Name: "b.example.com", Port: "admin"}, Route{Name: "c.example.com", Port: "web"})
	now.Ports = map[string]Port{"web": {}, "admin": {}}
	back := now.WithDefaults().WithPortsOf(old.WithDefaults())
	if want := []Route{
		{Name: "a.example.com", Path: "/", Port: "http", TLS: TLSAuto}, {Name: "b.example.com", Path: "/", Port: "admin", TLS: TLSAuto},
	}; !slices.Equal(back.Routes, want) {
		t.Errorf("routes %+v; want %+v", back.Routes, want)
	}
}

func TestInvalidIngressSettingsAreReported(t *testing.T) {
	if err := (Ingress{Address: "10.0.0.10/24", TrustedProxies: []string{"::1", "10.0.0.1/8"}, Zones: []string{"Home.Arpa."}}).Validate(); err != nil {
		t.Error(err)
	}
	for want, in := range map[string]Ingress{
		"ingress.address: ":            {Address: "10.0.0.10"},
		"ingress.hosts[1]: ":           {Hosts: []string{"h1", "h1"}},
		"ingress.https_port: ":         {HTTPSPort: 80},
		"ingress.http_port: ":          {HTTPPort: 70000},
		"ingress.trusted_proxies[0]: ": {TrustedProxies: []string{"proxy"}},
		"ingress.zones[0]: ":           {Zones: []string{"*.lan"}},
		"ingress.email: ":              {Email: "Ops <ops@example.com>"},
		"ingress.authority: ":          {Authority: "http://ca.example.com"},
		"ingress.authority_root: ":     {AuthorityRoot: "/etc/ca.pem"},
		"ingress.dns_hook.command: ":   {DNSHook: &DNSHook{Command: []string{"hook"}}},
		"ingress.dns_hook.secrets.T: ": {DNSHook: &DNSHook{Command: []string{"/hook"}, Secrets: map[string]string{"T": "A value"}}},
	} {
		if err := (Intents{Ingress: &in}).Validate(); err == nil || !strings.HasPrefix(err.Error(), want) {
			t.Errorf("got %v; want %q", err, want)
		}
	}
}
