package proxy

import (
	"net/url"
	"path"
	"regexp"
	"strings"
	"testing"
)

var testPaths = []string{"/", "/a", "/a/b/c", "/b"}

func siteOf(paths ...string) *virtualHost {
	s := &virtualHost{}
	for _, p := range paths {
		s.add(Route{Path: p})
	}
	return s
}

func matched(s *virtualHost, path string) string {
	switch route, ambiguous := s.match(path); {
	case ambiguous:
		return "ambiguous"
	case route == nil:
		return "none"
	default:
		return route.Path
	}
}

func TestPathMatchesRoute(t *testing.T) {
	for route, paths := range map[string][]string{
		"/":      {"/", "/ab", "/c/a", "//", "//c", "/c//a", "/c%2fa", "/;session=1", "/c;v=1", "/..c", "/A"},
		"/a":     {"/a", "/a/", "/a/b", "/a/b/cd", "/%61", "/a//x", "/a/x%2fy"},
		"/a/b/c": {"/a/b/c", "/a/b/c/d//e"},
		"/b":     {"/b/x%2Fy", "/b/./x"},
		"ambiguous": {
			"/a/../b", "/a/%2e%2e/b", "/a/..;/b", "/a/..%2fb", "/a/..%5cb", "/b/..", "//b", "/./b", "/;/b", "/%2fb",
			"/b%2fx", "/b%5cx", "/b;x", "/a/b//c", "/a/b%2Fc", "/a/../b/%2e%2e/a",
		},
	} {
		for _, p := range paths {
			want(t, p, matched(siteOf(testPaths...), p), route)
		}
	}
	want(t, "the only route of a name", matched(siteOf("/"), "/a/..//%2f"), "/")
	want(t, "outside the only prefix", matched(siteOf("/a"), "/b"), "none")
	want(t, "out of the only prefix", matched(siteOf("/a"), "/a/../b"), "ambiguous")
}

// However a server reads an accepted path, the path belongs to the route that was chosen.
func FuzzMatch(f *testing.F) {
	for _, p := range []string{"/a/b/c", "/a/../b", "//b", "/a;x%2fy/b", "/a/b;x%2fy/c", "/%61/%2e/b%5cc", "/;x/b", "/c/..;/b"} {
		f.Add(p, uint16(0o4321))
	}
	parameters, slashes := regexp.MustCompile(`;[^/]*`), regexp.MustCompile(`//+`)
	steps := []func(string) string{
		func(p string) string { return p },
		func(p string) string { return parameters.ReplaceAllString(p, "") },
		unescape,
		func(p string) string { return strings.ReplaceAll(p, `\`, "/") },
		path.Clean,
		func(p string) string { return slashes.ReplaceAllString(p, "/") },
	}
	s := siteOf(testPaths...)
	f.Fuzz(func(t *testing.T, target string, order uint16) {
		u, err := url.ParseRequestURI(target)
		if err != nil || !strings.HasPrefix(u.EscapedPath(), "/") {
			return
		}
		route, ambiguous := s.match(u.EscapedPath())
		if ambiguous {
			return
		}
		read, decoded := u.EscapedPath(), false
		for ; order > 0; order /= 8 {
			if step := int(order%8) % len(steps); step != 2 || !decoded {
				read, decoded = steps[step](read), decoded || step == 2
			}
		}
		if !decoded {
			read = unescape(read)
		}
		longest := "/"
		for _, p := range testPaths {
			if strings.HasPrefix(read+"/", p+"/") && len(p) > len(longest) {
				longest = p
			}
		}
		if route.Path != longest {
			t.Errorf("%q goes to %s, but a server may read it as %q", target, route.Path, read)
		}
	})
}

// A name that comes from a Host header is safe in a Location, and is never a wildcard.
func FuzzHostName(f *testing.F) {
	for _, host := range []string{"Web.Test.:443", "*.test", "evil.test/.web.test", "web.test:@evil.test", "[::1]:80", "\u212a.test"} {
		f.Add(host)
	}
	valid := regexp.MustCompile(`^[a-z0-9._-]*$`)
	f.Fuzz(func(t *testing.T, host string) {
		if name := hostName(host); !valid.MatchString(name) || !strings.EqualFold(host[:len(name)], name) {
			t.Errorf("the name of %q is %q", host, name)
		}
	})
}
