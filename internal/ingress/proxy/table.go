package proxy

import "net/netip"

// Table is all that a Server needs to route requests. It is stored as JSON.
type Table struct {
	HTTPPort  int `json:"http_port"`
	HTTPSPort int `json:"https_port"` // the port to use in redirects to HTTPS
	// Trusted are the proxies in front of the ingress, whose forwarded headers are passed on.
	Trusted []netip.Prefix `json:"trusted,omitempty"`
	// Thumbprint is the key thumbprint of the mesh's ACME account. Without it no challenge is answered.
	Thumbprint string  `json:"thumbprint,omitempty"`
	Routes     []Route `json:"routes,omitempty"`
	// Backends are the ready copies, by Route.Target.
	Backends map[string][]Backend `json:"backends,omitempty"`
	// Spares and Doubted are the ready copies from which the mesh diverts traffic, by Route.Target. Both keep their sticky
	// clients and open connections. Spares are presumed to work, and so also help while a copy in Backends is busy.
	Spares  map[string][]Backend `json:"spares,omitempty"`
	Doubted map[string][]Backend `json:"doubted,omitempty"`
	// Lost are the copies on hosts that gossip has lost. They keep their sticky clients for as long as they take connections.
	Lost map[string][]Backend `json:"lost,omitempty"`

	// The next four fields are the settings of the same names in intent.Ingress.
	HealthPath         string `json:"health_path,omitempty"`
	DefaultCertificate string `json:"default_certificate,omitempty"`
	ProxyProtocol      bool   `json:"proxy_protocol,omitempty"`
	AccessLog          bool   `json:"access_log,omitempty"`
}

// Route sends the requests for a name and a path to a port of an app.
type Route struct {
	Name  string `json:"name"` // DNS name; a leading "*." matches exactly one label
	Path  string `json:"path"` // path prefix, matched by whole segments
	App   string `json:"app"`
	Port  string `json:"port"`
	Plain bool   `json:"plain,omitempty"` // serve the route over HTTP, instead of redirecting to HTTPS
	ACME  bool   `json:"acme,omitempty"`  // HTTP-01 challenges for the name are answered

	Asleep bool `json:"asleep,omitempty"` // the app is scaled to zero, and a request may scale it up
	// Selected is true if only copies with a certain role, such as the primary, get this route's traffic. Open streams to a
	// copy are closed when it loses the role.
	Selected bool `json:"selected,omitempty"`
	Down     bool `json:"down,omitempty"` // the mesh considers the hosts of all the route's backends failed

	Guard    *Guard `json:"guard,omitempty"`
	Redirect string `json:"redirect,omitempty"` // Redirect and Sticky are as in intent.Route
	Sticky   bool   `json:"sticky,omitempty"`
}

// Guard restricts a route to certain client networks. A restricted route names its backend port here instead of in
// Route.Port. So an older ingress that does not know this type fails closed: it cannot find the backends, rather than
// serving them to everyone.
type Guard struct {
	Port    string         `json:"port"`
	Clients []netip.Prefix `json:"clients"`
}

func (r Route) target() appPort {
	if r.Guard != nil {
		return appPort{r.App, r.Guard.Port}
	}
	return appPort{r.App, r.Port}
}

// Target returns the key of the route's copies in Table.Backends.
func (r Route) Target() string { return r.App + ":" + r.target().port }

// Backend is the port of one ready copy.
type Backend struct {
	Addr    netip.AddrPort `json:"addr"`
	Version string         `json:"version,omitempty"`
	Copy    int            `json:"copy,omitempty"` // the copy's number
	Host    string         `json:"host,omitempty"`
	Reads   bool           `json:"reads,omitempty"` // a spare that gets its share of GET and HEAD until it fails a request
}
