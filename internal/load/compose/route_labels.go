package compose

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/lazyregexp"
	"github.com/ganglion-mesh/ganglion/internal/load/compose/model"
)

// Routes in traefik and caddy labels are only suggested, and never declared: the project may run that proxy itself, and
// other labels may require a password that the ingress would not ask for.

// maxSuggested limits the routes in one note.
const maxSuggested = 8

// suggestRoutes adds a note with the x-ganglion-route value that matches the service's traefik or caddy labels.
func suggestRoutes(s *service) {
	labels := map[string]*model.Node{}
	list := slices.Concat(s.source.Get("labels").All(), s.source.Get("deploy", "labels").All())
	for _, n := range list {
		labels[strings.ToLower(n.Key)] = n
	}

	var first *model.Node
	var offers []string
	hasOtherRules := false
	for _, n := range list {
		key := strings.ToLower(n.Key)
		hasOtherRules = hasOtherRules || otherProxyRule().MatchString(key)
		for _, r := range append(traefikRoutes(key, labels), caddyRoutes(key, labels)...) {
			if text := r.asYAML(); len(offers) < maxSuggested && !slices.Contains(offers, text) && r.isValid() {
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
	if hasOtherRules {
		caveat = " (the ingress has none of their other rules, such as passwords and rewrites)"
	}
	s.note(first.Pos, "the labels are for a proxy; to have the ingress serve their names%s, add %s: %s", caveat, routeKey, value)
}

// isValid reports whether an app could declare the route's name and path.
func (r route) isValid() bool {
	return intent.App{Name: "a", Run: intent.Run{Image: "a"}, Routes: []intent.Route{r.Route}}.Validate() == nil
}

// asYAML returns the route as a YAML mapping on one line.
func (r route) asYAML() string {
	text := fmt.Sprintf("{name: '%s'", strings.ReplaceAll(r.String(), "'", "''"))
	if r.containerPort != 0 {
		text += fmt.Sprintf(", port: %d", r.containerPort)
	}
	if r.TLS != "" {
		text += ", tls: '" + r.TLS + "'"
	}
	return text + "}"
}

var (
	traefikRule    = lazyregexp.New(`^traefik\.http\.routers\.([^.]+)\.rule$`)
	traefikHosts   = lazyregexp.New("^\\s*Host\\(((?:\\s*[`\"][^`\"]+[`\"]\\s*,?)+)\\)(?:\\s*&&\\s*PathPrefix\\(\\s*[`\"]([^`\"]+)[`\"]\\s*\\))?\\s*$")
	traefikPort    = lazyregexp.New(`^traefik\.http\.services\.([^.]+)\.loadbalancer\.server\.port$`)
	caddySite      = lazyregexp.New(`^caddy(_[0-9]+)?$`)
	caddyUpstream  = lazyregexp.New(`^\s*(?:(/\S*?)\*\s+)?\{\{\s*upstreams(?:\s+http)?(?:\s+([0-9]+))?\s*\}\}\s*$`)
	otherProxyRule = lazyregexp.New(`^traefik\..*middlewares|^caddy(_[0-9]+)?\.([0-9]+_)?(basic_?auth|forward_auth|import|rewrite|redir|uri|handle|route|header|@)`)
)

// traefikRoutes returns the routes of a traefik router's rule label. It converts only the alternatives of the rule that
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
	return routes[:min(len(routes), maxSuggested)]
}

// traefikPortOf returns the backend port of a Traefik service from the container's labels. If that service has no port
// label, but exactly one other service does, that port is used. Otherwise the result is 0.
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

// caddyRoutes returns the routes of a caddy site label, if caddy proxies that site to the service.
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
	return routes[:min(len(routes), maxSuggested)]
}
