package compose

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/intent/compose/model"
)

// The labels of traefik and caddy are offered and never taken: the project may run that proxy, and
// its other labels may ask for a password.

// maxOffered bounds the routes in one note.
const maxOffered = 8

// offerRoutes reports the key that declares the routes of a service's labels.
func offerRoutes(s *service) {
	labels := map[string]*model.Node{}
	list := slices.Concat(s.source.Get("labels").All(), s.source.Get("deploy", "labels").All())
	for _, n := range list {
		labels[strings.ToLower(n.Key)] = n
	}
	var first *model.Node
	var offers []string
	more := false
	for _, n := range list {
		key := strings.ToLower(n.Key)
		more = more || moreThanRoute().MatchString(key)
		for _, r := range append(traefikRoutes(key, labels), caddyRoutes(key, labels)...) {
			if text := r.text(); len(offers) < maxOffered && !slices.Contains(offers, text) && r.valid() {
				first, offers = cmp.Or(first, n), append(offers, text)
			}
		}
	}
	if len(offers) == 0 {
		return
	}
	value, caveat := strings.Join(offers, ", "), ""
	if len(offers) > 1 {
		value = "[" + value + "]"
	}
	if more {
		caveat = " (the ingress has none of their other rules, such as passwords and rewrites)"
	}
	s.note(first.Pos, "the labels are for a proxy; to have the ingress serve their names%s, add %s: %s", caveat, routeKey, value)
}

// valid reports whether the name and the path would be accepted.
func (r route) valid() bool {
	return intent.App{Name: "a", Run: intent.Run{Image: "a"}, Routes: []intent.Route{r.Route}}.Validate() == nil
}

// text returns the route as YAML.
func (r route) text() string {
	text := fmt.Sprintf("{name: '%s'", strings.ReplaceAll(r.String(), "'", "''"))
	if r.number != 0 {
		text += fmt.Sprintf(", port: %d", r.number)
	}
	if r.TLS != "" {
		text += ", tls: '" + r.TLS + "'"
	}
	return text + "}"
}

var (
	traefikRule   = pattern(`^traefik\.http\.routers\.([^.]+)\.rule$`)
	traefikHosts  = pattern("^\\s*Host\\(((?:\\s*[`\"][^`\"]+[`\"]\\s*,?)+)\\)(?:\\s*&&\\s*PathPrefix\\(\\s*[`\"]([^`\"]+)[`\"]\\s*\\))?\\s*$")
	traefikPort   = pattern(`^traefik\.http\.services\.([^.]+)\.loadbalancer\.server\.port$`)
	caddySite     = pattern(`^caddy(_[0-9]+)?$`)
	caddyUpstream = pattern(`^\s*(?:(/\S*?)\*\s+)?\{\{\s*upstreams(?:\s+http)?(?:\s+([0-9]+))?\s*\}\}\s*$`)
	moreThanRoute = pattern(`^traefik\..*middlewares|^caddy(_[0-9]+)?\.([0-9]+_)?(basic_?auth|forward_auth|import|rewrite|redir|uri|handle|route|header|@)`)
)

// traefikRoutes returns the routes of a label with a router's rule. It takes the alternatives that
// consist of Host and at most one PathPrefix.
func traefikRoutes(key string, labels map[string]*model.Node) (routes []route) {
	router := traefikRule().FindStringSubmatch(key)
	if router == nil || strings.EqualFold(labels["traefik.enable"].String(), "false") {
		return nil
	}
	service := strings.ToLower(labels["traefik.http.routers."+router[1]+".service"].String())
	if strings.HasSuffix(service, "@internal") { // the dashboard of traefik
		return nil
	}
	number := traefikPortOf(cmp.Or(strings.TrimSuffix(service, "@docker"), router[1]), labels)
	for alternative := range strings.SplitSeq(labels[key].Text, "||") {
		if m := traefikHosts().FindStringSubmatch(alternative); m != nil {
			for _, name := range strings.FieldsFunc(m[1], func(r rune) bool { return strings.ContainsRune("`\", \t", r) }) {
				routes = append(routes, route{intent.Route{Name: name, Path: m[2]}, number})
			}
		}
	}
	return routes[:min(len(routes), maxOffered)]
}

// traefikPortOf returns the port of the named service of traefik, or else that of the only one.
func traefikPortOf(service string, labels map[string]*model.Node) (number int) {
	if n := labels["traefik.http.services."+service+".loadbalancer.server.port"]; n != nil {
		return portNumber(n.Text)
	}
	found := 0
	for key, n := range labels {
		if traefikPort().MatchString(key) {
			number, found = portNumber(n.Text), found+1
		}
	}
	if found > 1 {
		return 0
	}
	return number
}

// caddyRoutes returns the routes of a label with the addresses of a site that is passed to the service.
func caddyRoutes(key string, labels map[string]*model.Node) (routes []route) {
	if !caddySite().MatchString(key) {
		return nil
	}
	upstream := caddyUpstream().FindStringSubmatch(labels[key+".reverse_proxy"].String())
	if upstream == nil {
		return nil
	}
	for _, site := range strings.Fields(strings.ReplaceAll(labels[key].Text, ",", " ")) {
		r := route{intent.Route{Name: strings.TrimPrefix(site, "https://"), Path: upstream[1]}, portNumber(upstream[2])}
		if name, plain := strings.CutPrefix(site, "http://"); plain {
			r.Name, r.TLS = name, intent.TLSOff
		}
		routes = append(routes, r)
	}
	return routes[:min(len(routes), maxOffered)]
}
