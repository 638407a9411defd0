package proxy

import (
	"fmt"
	"net/url"
	"strings"
)

// virtualHost holds the routes of one DNS name.
type virtualHost struct {
	root pathNode
	acme bool
}

// pathNode is a node in the tree of a site's route paths. Each level is one path segment.
type pathNode struct {
	route    *Route // nil if only longer paths have a route
	children map[string]*pathNode
}

func (h *virtualHost) add(r Route) {
	n := &h.root
	for segment := range strings.SplitSeq(r.Path, "/") {
		if segment == "" {
			continue
		}
		segment = unescape(segment)
		if n.children == nil {
			n.children = map[string]*pathNode{}
		}
		if n.children[segment] == nil {
			n.children[segment] = &pathNode{}
		}
		n = n.children[segment]
	}
	n.route = &r
	h.acme = h.acme || r.ACME
}

// match returns the route with the longest prefix of an escaped path, or nil. The copy gets the path unchanged, and servers
// differ in how they interpret "..", "//", "%2f", "\" and ";". match reports the path as ambiguous if one of these
// interpretations could belong to another route.
func (h *virtualHost) match(path string) (route *Route, ambiguous bool) {
	n := &h.root
	route = n.route
	if n.children == nil {
		return route, false
	}
	if hasDotDot(unescape(path)) {
		return nil, true
	}

	skipped := false
	for rest, more := strings.TrimPrefix(path, "/"), true; more && n.children != nil; {
		var segment string
		segment, rest, more = strings.Cut(rest, "/")
		segment = unescape(segment)
		if next := n.children[segment]; next != nil {
			if skipped {
				return nil, true
			}
			if n = next; n.route != nil {
				route = n.route
			}
			continue
		}

		// No route matches this segment literally. But a backend might normalise it, reading "admin;x" as "admin" or
		// ignoring ".". Check whether that could lead to another route.
		head := segment
		if i := strings.IndexAny(segment, `/\;`); i >= 0 {
			head = segment[:i]
		}
		if head != "" && head != "." {
			if n.children[head] != nil {
				return nil, true
			}
			break
		}
		if strings.ContainsAny(segment, `/\`) {
			return nil, true
		}
		skipped = true
	}
	return route, false
}

// hasDotDot reports whether a decoded path has something that a server might treat as a ".." segment.
func hasDotDot(path string) bool {
	if !strings.Contains(path, "..") {
		return false
	}
	for segment := range strings.FieldsFuncSeq(path, func(r rune) bool { return r == '/' || r == '\\' }) {
		if segment == ".." || strings.HasPrefix(segment, "..;") {
			return true
		}
	}
	return false
}

// escapeInvalidBytes escapes the bytes in a raw path that the client should have escaped. If one of them remained, net/url
// would re-escape the decoded path, and so turn "%2f" into "/".
func escapeInvalidBytes(path string) string {
	var escaped []byte
	for _, c := range []byte(path) {
		if notBase64URL(rune(c)) && !strings.ContainsRune("/%.~!$&'()*+,;=:@[]", rune(c)) {
			escaped = fmt.Appendf(escaped, "%%%02X", c)
		} else {
			escaped = append(escaped, c)
		}
	}
	return string(escaped)
}

func unescape(s string) string {
	if decoded, err := url.PathUnescape(s); err == nil {
		return decoded
	}
	return s
}

// hostName returns the name in a Host header in lower case, without a port and a final dot.
// It returns "" if the header holds anything but a name and a port.
func hostName(host string) string {
	name, port, _ := strings.Cut(host, ":")
	if strings.ContainsFunc(port, func(r rune) bool { return r < '0' || r > '9' }) ||
		strings.ContainsFunc(name, func(r rune) bool { return r != '.' && notBase64URL(r) }) {
		return ""
	}
	return strings.ToLower(strings.TrimSuffix(name, "."))
}

func notBase64URL(r rune) bool {
	return !('a' <= r && r <= 'z' || 'A' <= r && r <= 'Z' || '0' <= r && r <= '9' || r == '-' || r == '_')
}

// lookupByName returns the entry of a name, or else that of the wildcard which covers the name.
func lookupByName[T any](entries map[string]*T, name string) *T {
	if e := entries[name]; e != nil {
		return e
	}
	if dot := strings.IndexByte(name, '.'); dot > 0 {
		return entries["*"+name[dot:]]
	}
	return nil
}

// normalizeName returns a route's DNS name, which may be a wildcard, in lower case and without a final dot.
func normalizeName(name string) string { return strings.ToLower(strings.TrimSuffix(name, ".")) }
