package hcl

import (
	"strconv"
	"strings"

	"github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/hclsyntax"

	"github.com/ganglion-mesh/ganglion/intent"
)

func decodeRoutes(b *block, a *intent.App) {
	b.listed("route", "routes", func(c *block, body hcl.Body) {
		c.read(body, []string{"path", "port", "tls"}, nil)
		r := intent.Route{Name: c.name}
		c.str("path", &r.Path)
		c.str("port", &r.Port)
		c.str("tls", &r.TLS)
		a.Routes = append(a.Routes, r)
	})
}

func (s section) routes(routes []intent.Route) {
	for _, r := range routes {
		s.labelled("route", r.Name, func(s section) {
			s.text("path", r.Path)
			s.text("port", r.Port)
			s.text("tls", r.TLS)
		})
	}
}

// share decodes a number such as 0.05, or a percentage such as "5%". It refuses 0, which would
// turn a limit off.
func (b *block) share(name string, into *float64) {
	a := b.attrs[name]
	if a == nil {
		return
	}
	s, ok := b.scalar(a.Expr.(hclsyntax.Expression))
	if !ok {
		return
	}
	number, percent := strings.CutSuffix(s, "%")
	if number = strings.TrimSpace(number); percent {
		number += "e-2" // a division would round
	}
	v, err := strconv.ParseFloat(number, 64)
	if err != nil || v == 0 {
		b.addf(a.Expr.Range(), "%s: %s is not a share above 0, such as 0.05 or \"5%%\"", name, show(s))
	}
	*into = v
}

func decodeIngress(b top) intent.Ingress {
	b.read(b.body, []string{"address", "hosts", "http_port", "https_port", "trusted_proxies", "zones", "email", "authority", "authority_root"}, []string{"dns_hook"})
	var in intent.Ingress
	b.str("address", &in.Address)
	b.strings("hosts", &in.Hosts)
	if at := b.attrs["hosts"]; at != nil && len(in.Hosts) == 0 && !b.failed() {
		b.addf(at.Expr.Range(), "hosts is empty; name a host, or leave it out for every host")
	}
	b.whole("http_port", &in.HTTPPort, true)
	b.whole("https_port", &in.HTTPSPort, true)
	b.strings("trusted_proxies", &in.TrustedProxies)
	b.strings("zones", &in.Zones)
	b.str("email", &in.Email)
	b.str("authority", &in.Authority)
	b.str("authority_root", &in.AuthorityRoot)
	b.one("dns_hook", func(c *block, body hcl.Body) {
		c.read(body, []string{"command", "secrets", "wait"}, nil)
		in.DNSHook = &intent.DNSHook{}
		c.strings("command", &in.DNSHook.Command)
		c.stringMap("secrets", &in.DNSHook.Secrets)
		c.span("wait", &in.DNSHook.Wait)
	})
	return in
}

func (s section) ingress(in intent.Ingress) {
	s.text("address", in.Address)
	s.list("hosts", in.Hosts)
	s.whole("http_port", in.HTTPPort)
	s.whole("https_port", in.HTTPSPort)
	s.list("trusted_proxies", in.TrustedProxies)
	s.list("zones", in.Zones)
	s.text("email", in.Email)
	s.text("authority", in.Authority)
	s.text("authority_root", in.AuthorityRoot)
	if h := in.DNSHook; h != nil {
		s.block("dns_hook", func(s section) {
			s.list("command", h.Command)
			s.object("secrets", h.Secrets)
			s.span("wait", h.Wait)
		})
	}
}
