package intent

import (
	"crypto/x509"
	"net/mail"
	"net/netip"
	"net/url"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// maxIngressList limits the length of the lists of trusted proxies, zones and allowed clients.
const maxIngressList = 128

// Ingress holds the settings of the reverse proxy that serves all routes. The declaration is optional: without one, the
// proxy uses the defaults.
type Ingress struct {
	Address   string   `json:"address,omitempty"`                   // a floating IP address that one working ingress host holds, such as 10.0.0.10/24
	Hosts     []string `json:"hosts,omitempty"`                     // the hosts that run the ingress; default: all but workers
	HTTPPort  int      `json:"http_port,omitempty" hcl:",nonzero"`  // default 80
	HTTPSPort int      `json:"https_port,omitempty" hcl:",nonzero"` // default 443
	// TrustedProxies lists the addresses and networks whose forwarded headers are passed on.
	TrustedProxies []string `json:"trusted_proxies,omitempty"`

	// Zones lists the DNS zones for which the mesh's own CA issues certificates. Default: MESH.internal.
	Zones         []string `json:"zones,omitempty"`
	Email         string   `json:"email,omitempty"`          // contact address of the ACME account
	Authority     string   `json:"authority,omitempty"`      // URL of an ACME directory; default DefaultAuthority
	AuthorityRoot string   `json:"authority_root,omitempty"` // root certificates in PEM for verifying the server at Authority; default: the host's
	DNSHook       *DNSHook `json:"dns_hook,omitempty"`

	PublicPort         int    `json:"public_port,omitempty" hcl:",nonzero"` // the port at which clients reach HTTPSPort, for redirects and URLs; default: the same
	HealthPath         string `json:"health_path,omitempty"`                // a URL path that the ingress itself answers with 200, for any host name
	DefaultCertificate string `json:"default_certificate,omitempty"`        // the name of a route whose certificate is served for names that have no certificate
	ProxyProtocol      bool   `json:"proxy_protocol,omitempty"`             // the connections of TrustedProxies begin with a PROXY header
	AccessLog          bool   `json:"access_log,omitempty"`                 // the log of the ingress has a line for each request
}

// DNSHook is a program on the voters that sets the DNS records for ACME DNS challenges.
type DNSHook struct {
	Command []string          `json:"command"`                       // sets and removes the record of a DNS challenge
	Secrets map[string]string `json:"secrets,omitempty"`             // maps environment variables of the command to the names of secrets
	Wait    Duration          `json:"wait,omitempty" hcl:",nonzero"` // how long to wait after the command for the DNS record to propagate
}

// WithDefaults returns the settings with all defaults filled in, except for Zones, whose default depends on the mesh's name.
func (in Ingress) WithDefaults() Ingress {
	setDefault(&in.HTTPPort, 80)
	setDefault(&in.HTTPSPort, 443)
	setDefault(&in.Authority, DefaultAuthority)
	in.DefaultCertificate = normalizeDNSName(in.DefaultCertificate)
	in.Zones = slices.Clone(in.Zones)
	for i, zone := range in.Zones {
		in.Zones[i] = normalizeDNSName(zone)
	}
	return in
}

func (in Ingress) withoutDefaults() Ingress {
	defaults := Ingress{}.WithDefaults()
	clearDefault(&in.HTTPPort, defaults.HTTPPort)
	clearDefault(&in.HTTPSPort, defaults.HTTPSPort)
	clearDefault(&in.Authority, defaults.Authority)
	return in
}

// Trusted returns the valid entries of TrustedProxies.
func (in Ingress) Trusted() (list []netip.Prefix) { return parseNetworks(in.TrustedProxies) }

func parseNetworks(texts []string) (list []netip.Prefix) {
	for _, s := range texts {
		if p, ok := parseNetwork(s); ok {
			list = append(list, p)
		}
	}
	return list
}

// parseNetwork reads a prefix or a single address.
func parseNetwork(s string) (netip.Prefix, bool) {
	if addr, err := netip.ParseAddr(s); err == nil {
		return netip.PrefixFrom(addr.Unmap(), addr.Unmap().BitLen()), true
	}
	p, err := netip.ParsePrefix(s)
	return p.Masked(), err == nil
}

// Validate returns the problems of the ingress declaration. Their field paths are relative to the declaration.
func (in Ingress) Validate() error { return asError(in.problems()) }

func (in Ingress) problems() []Problem {
	var s problemCollector
	f := s.rootFieldPath()
	if in = in.WithDefaults(); in.Address != "" {
		_, err := syntax.ParseAddress(in.Address)
		f.at("address").failIf(err)
	}

	Place{Hosts: in.Hosts}.checkHostAndAppNames(f, "")
	f.at("http_port").checkPort(in.HTTPPort)
	f.at("https_port").checkPort(in.HTTPSPort)
	if in.HTTPPort == in.HTTPSPort {
		f.at("https_port").fail("%d is the http_port too; choose another", in.HTTPPort)
	}

	if n := max(len(in.TrustedProxies), len(in.Zones)); n > maxIngressList {
		f.fail("%d trusted proxies or zones; at most %d are allowed", n, maxIngressList)
		return s.problems
	}
	in.checkLoadBalancerSettings(f)
	for i, zone := range in.Zones {
		f.at("zones").item(i).failIf(checkDNSName(zone))
	}

	in.checkACME(f)
	if in.DNSHook != nil {
		in.DNSHook.check(f.at("dns_hook"))
	}
	return s.problems
}

// checkLoadBalancerSettings validates the settings for a load balancer or a router in front of the ingress.
func (in Ingress) checkLoadBalancerSettings(f field) {
	f.at("trusted_proxies").checkNetworks(in.TrustedProxies)
	f.at("public_port").checkPort(in.PublicPort)
	if in.HealthPath != "" && (in.HealthPath == "/" || !isPlainPath(in.HealthPath)) {
		f.at("health_path").fail("%s is not a plain path below /, such as /ingress-health; it hides that path of every route", syntax.Quote(in.HealthPath))
	}
	if in.DefaultCertificate != "" {
		f.at("default_certificate").failIf(checkDNSName(strings.TrimPrefix(in.DefaultCertificate, "*.")))
	}
	if in.ProxyProtocol && len(in.TrustedProxies) == 0 {
		f.at("proxy_protocol").fail("only trusted proxies may send the header; list the balancer in trusted_proxies")
	}
}

func (in Ingress) checkACME(f field) {
	if addr, err := mail.ParseAddress(in.Email); in.Email != "" && (err != nil || addr.Address != in.Email || len(in.Email) > syntax.MaxText) {
		f.at("email").fail("%s is not a mail address such as ops@example.com", syntax.Quote(in.Email))
	}
	if u, err := url.Parse(in.Authority); err != nil || u.Scheme != "https" || u.Host == "" || u.User != nil || len(in.Authority) > syntax.MaxText {
		f.at("authority").fail("want the https:// URL of an ACME directory, without a password")
	}
	switch root := in.AuthorityRoot; {
	case len(root) > MaxWord:
		f.at("authority_root").fail("%d bytes; at most %d are allowed", len(root), MaxWord)
	case strings.Contains(root, "PRIVATE KEY"):
		f.at("authority_root").fail("the text holds a private key; write only the root's certificate")
	case root != "" && !x509.NewCertPool().AppendCertsFromPEM([]byte(root)):
		f.at("authority_root").fail("want the text of a certificate in PEM, which begins with -----BEGIN CERTIFICATE-----")
	}
}

func (h DNSHook) check(f field) {
	if len(h.Command) == 0 {
		f.at("command").fail("a command is required, as in command = [\"/usr/local/bin/dns-hook\"]")
	} else {
		Sense{Command: h.Command}.checkCommand(f)
	}
	if h.Wait < 0 || h.Wait > Hour {
		f.at("wait").fail("%v is out of bounds; want at most 1h", h.Wait)
	}
	if len(h.Secrets) > maxRules {
		f.at("secrets").fail("%d secrets; at most %d are allowed", len(h.Secrets), maxRules)
		return
	}
	for _, name := range sortedKeys(h.Secrets) {
		if at := f.at("secrets").key(name); at.checkEnvName(name, Run{}) {
			at.checkSecretName(h.Secrets[name])
		}
	}
}

// asList returns a list with the value that p points to, or nil if p is nil.
func asList[T any](p *T) []T {
	if p == nil {
		return nil
	}
	return []T{*p}
}
