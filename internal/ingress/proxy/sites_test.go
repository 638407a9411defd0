package proxy

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/cookiejar"
	"net/netip"
	"strings"
	"testing"

	"github.com/pires/go-proxyproto"
)

func networks(s string) []netip.Prefix { return []netip.Prefix{netip.MustParsePrefix(s)} }

// office returns a table whose path /admin takes only clients from 10.0.0.0/24.
func (r *rig) office() Table {
	t := web(r.copy("v1", func(w http.ResponseWriter, req *http.Request) { fmt.Fprint(w, req.Header.Get("X-Real-Ip")) }))
	t.Routes = append(t.Routes, Route{Name: "web.test", Path: "/admin", App: "web", Plain: true, Guard: &Guard{"http", networks("10.0.0.0/24")}})
	return t
}

func TestRouteAcceptsOnlyAllowedClientAddresses(t *testing.T) {
	t.Parallel()
	r := onLoopback(t)
	table, c := r.office(), r.client(1)
	code := func(path string, header ...string) int {
		return ask(c, request("GET", "http://web.test"+path, nil, header...)).code
	}
	r.SetTable(table)
	want(t, "the open path", code("/"), 200)
	want(t, "a stranger's headers", code("/admin/x", "X-Forwarded-For", "10.0.0.7", "X-Real-Ip", "10.0.0.7"), 403)
	want(t, "another spelling", code("/%61dmin"), 403)
	table.Trusted = networks("127.0.0.0/8")
	r.SetTable(table)
	want(t, "through a proxy", code("/admin", "X-Forwarded-For", "10.0.0.7"), 200)
	want(t, "a proxy with X-Real-Ip alone", code("/admin", "X-Real-Ip", "10.0.0.7"), 200)
	want(t, "a stranger's headers through a proxy", code("/admin", "X-Forwarded-For", "10.0.0.7, 192.0.2.1", "X-Real-Ip", "10.0.0.7"), 403)
}

func TestOlderReleaseDoesNotServeRestrictedRoutes(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *rig) {
		text, _ := json.Marshal(r.office())
		var table Table
		must(t, json.Unmarshal([]byte(strings.ReplaceAll(string(text), `"guard"`, `"unknown"`)), &table))
		r.SetTable(table)
		want(t, "the answer", ask(r.client(1), request("GET", "http://web.test/admin", nil)).code, 503)
	})
}

func TestProxyProtocolHeaderIsAcceptedOnlyFromTrustedNetworks(t *testing.T) {
	t.Parallel()
	const admin = "GET /admin HTTP/1.1\r\nHost: web.test\r\nX-Forwarded-For: 10.0.0.9\r\n\r\n"
	r := onLoopback(t)
	table := r.office()
	table.ProxyProtocol, table.Trusted = true, networks("127.0.0.0/8")
	r.SetTable(table)
	r.open("") // a silent connection
	v2 := string(proxyproto.SIGV2) + "\x21\x11\x01\x3b\x0a\x00\x00\x08\x0a\x00\x00\x01\x00\x01\x00\x50\x04\x01\x2c" + strings.Repeat("\x00", 300)
	want(t, "version 1", readAnswer(r.open("PROXY TCP4 10.0.0.7 10.0.0.1 1 80\r\n"+admin)).body, "10.0.0.7")
	want(t, "version 2, with a long extension", readAnswer(r.open(v2+admin)).body, "10.0.0.8")
	want(t, "a stranger", readAnswer(r.open("PROXY TCP4 192.0.2.1 10.0.0.1 1 80\r\n"+admin)).code, 403)
	want(t, "no header", readAnswer(r.open(admin)).code, 0)
	table.Trusted = networks("10.0.0.2/32")
	r.SetTable(table)
	want(t, "a header of a stranger", readAnswer(r.open("PROXY TCP4 10.0.0.7 10.0.0.1 1 80\r\n"+admin)).code, 400)
	want(t, "a direct client", get(r.client(1)).body, "127.0.0.1")
}

func TestStickyCookie(t *testing.T) {
	inBothVersions(t, func(t *testing.T, r *rig, c *http.Client) {
		a, b := r.copy("v1", says("a")), r.copy("v1", says("b"))
		c.Jar, _ = cookiejar.New(nil)
		answers := func(copies ...Backend) (all string) {
			table := web(copies...)
			table.Routes[0].Sticky = true
			r.SetTable(table)
			for range 3 {
				got := get(c)
				all += got.body + strings.Repeat("*", len(got.header["Set-Cookie"]))
			}
			return all
		}
		want(t, "the first copy", answers(a), "a*aa")
		want(t, "beside a second", answers(a, b), "aaa")
		want(t, "after its end", answers(b), "b*bb")
		want(t, "after its return", answers(a, b), "bbb")
	})
}
