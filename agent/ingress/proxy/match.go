package proxy

import (
	"fmt"
	"net/url"
	"strings"
)

// site holds the routes of one name.
type site struct {
	root node
	acme bool
}

// node is one segment of the paths of a site.
type node struct {
	route *Route // nil if only longer paths have a route
	below map[string]*node
}

func (s *site) add(r Route) {
	n := &s.root
	for segment := range strings.SplitSeq(r.Path, "/") {
		if segment == "" {
			continue
		}
		segment = unescape(segment)
		if n.below == nil {
			n.below = map[string]*node{}
		}
		if n.below[segment] == nil {
			n.below[segment] = &node{}
		}
		n = n.below[segment]
	}
	n.route = &r
	s.acme = s.acme || r.ACME
}

// match returns the route with the longest prefix of an escaped path, or nil. The copy gets the
// path unchanged, and servers differ in how they read "..", "//", "%2f", "\" and ";". So a path
// is ambiguous if one of these readings could belong to another route.
func (s *site) match(path string) (route *Route, ambiguous bool) {
	n := &s.root
	route = n.route
	if n.below == nil {
		return route, false
	}
	if climbs(unescape(path)) {
		return nil, true
	}
	skipped := false
	for rest, more := strings.TrimPrefix(path, "/"), true; more && n.below != nil; {
		var segment string
		segment, rest, more = strings.Cut(rest, "/")
		segment = unescape(segment)
		if next := n.below[segment]; next != nil {
			if skipped {
				return nil, true
			}
			if n = next; n.route != nil {
				route = n.route
			}
			continue
		}
		head := segment
		if i := strings.IndexAny(segment, `/\;`); i >= 0 {
			head = segment[:i]
		}
		if head != "" && head != "." {
			if n.below[head] != nil {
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

// climbs reports whether some server may find the segment ".." in a decoded path.
func climbs(path string) bool {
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

// escapeRest escapes the bytes that a client should have escaped. With one of them in a path, net/url
// would escape the decoded path anew, and so turn "%2f" into "/".
func escapeRest(path string) string {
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

// byName returns the entry of a name, or else that of the wildcard which covers the name.
func byName[T any](entries map[string]*T, name string) *T {
	if e := entries[name]; e != nil {
		return e
	}
	if dot := strings.IndexByte(name, '.'); dot > 0 {
		return entries["*"+name[dot:]]
	}
	return nil
}

// tableName is the key of a declared name, which may be a wildcard.
func tableName(name string) string { return strings.ToLower(strings.TrimSuffix(name, ".")) }
