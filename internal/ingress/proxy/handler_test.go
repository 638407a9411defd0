package proxy

import (
	"bytes"
	"crypto/tls"
	"encoding/pem"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"strings"
	"testing"
)

func TestRequestsAreRoutedByHostAndPath(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *rig) {
		table := Table{HTTPSPort: 8443, Thumbprint: "THUMB", Backends: map[string][]Backend{}, Routes: []Route{
			{Name: "web.test", Path: "/", App: "web", Plain: true},
			{Name: "web.test", Path: "/api", App: "api", Plain: true},
			{Name: "*.web.test", Path: "/", App: "any", Plain: true},
			{Name: "docs.web.test", Path: "/v1", App: "docs", Plain: true},
			{Name: "shop.test", Path: "/cart", App: "shop", ACME: true},
		}}
		for _, route := range table.Routes {
			table.Backends[route.Target()] = []Backend{r.copy("v1", func(w http.ResponseWriter, req *http.Request) {
				fmt.Fprint(w, route.App, " ", req.Host, " ", req.RequestURI)
			})}
		}
		r.SetTable(table)
		send := func(host, target string) answer {
			return readAnswer(r.open("GET " + target + " HTTP/1.1\r\nHost: " + host + "\r\n\r\n"))
		}
		for _, c := range []struct {
			host, target string
			code         int
			text         string // the body, or the Location
		}{
			{"web.test", "/apis?a=1;b=%zz", 200, "web web.test /apis?a=1;b=%zz"},
			{"WEB.Test.:80", "/api/a%2Fb", 200, "api WEB.Test.:80 /api/a%2Fb"},
			{"other.test", "http://web.test/api", 200, "api web.test /api"},
			{"x.web.test", "/v1", 200, "any x.web.test /v1"},
			{"docs.web.test", "/v1", 200, "docs docs.web.test /v1"},
			{"docs.web.test", "/v2", 404, ""},
			{"y.x.web.test", "/", 421, ""},
			{"*.web.test", "/", 421, ""},
			{"127.0.0.1", "/", 421, ""},
			{"web.test", "/x/../api", 400, ""},
			{"web.test", "*", 400, ""},
			{"Shop.test:8080", "/cart/a%2Fb?x=1", 308, "https://shop.test:8443/cart/a%2Fb?x=1"},
			{"shop.test", challengePath + "a-B_9", 200, "a-B_9.THUMB"},
			{"shop.test", challengePath, 404, ""},
			{"shop.test", challengePath + "%3Cscript%3E", 404, ""},
			{"shop.test", challengePath + "a/b", 404, ""},
			{"shop.test", challengePath + strings.Repeat("a", 300), 404, ""},
			{"web.test", challengePath + "own", 200, "web web.test " + challengePath + "own"},
		} {
			a := send(c.host, c.target)
			want(t, c.host+c.target, a.code, c.code)
			if c.text != "" {
				want(t, c.host+c.target, a.body+a.header.Get("Location"), c.text)
			}
		}
		want(t, "type of a challenge", send("shop.test", challengePath+"a").header.Get("Content-Type"), "text/plain")
		want(t, "a query with a space", ask(r.client(2), request("GET", "http://web.test/?a b", nil)).code, 400)

		table.HTTPSPort, table.Thumbprint = 443, ""
		r.SetTable(table)
		want(t, "the default port", send("shop.test", "/cart").header.Get("Location"), "https://shop.test/cart")
		want(t, "a challenge without an account", send("shop.test", challengePath+"a").code, 404)
	})
}

func TestAnswerPassesUnchanged(t *testing.T) {
	inBothVersions(t, func(t *testing.T, r *rig, c *http.Client) {
		r.SetTable(web(r.copy("v1", func(w http.ResponseWriter, req *http.Request) {
			want(t, "Accept-Encoding", req.Header.Get("Accept-Encoding"), "")
			want(t, "Upgrade", req.Header.Get("Upgrade"), "")
			w.WriteHeader(http.StatusEarlyHints)
			w.Header()["Content-Type"] = nil
			w.WriteHeader(http.StatusTeapot)
			io.WriteString(w, "<html>")
		})))
		a := get(c)
		want(t, "answer", fmt.Sprint(a.code, a.body, a.header["Content-Type"]), "418<html>[]")
		a = readAnswer(r.open("GET / HTTP/1.1\r\nHost: web.test\r\nConnection: Upgrade\r\nUpgrade: h2c\r\n\r\n"))
		want(t, "the first answer to an upgrade to h2c", a.code, http.StatusEarlyHints)
		want(t, "the first answer in HTTP/1.0", readAnswer(r.open("GET / HTTP/1.0\r\nHost: web.test\r\n\r\n")).code, http.StatusTeapot)
	})
}

func TestForwardedHeaders(t *testing.T) {
	t.Parallel()
	r := onLoopback(t)
	table := web(r.copy("v1", func(w http.ResponseWriter, req *http.Request) {
		req.Header.WriteSubset(w, map[string]bool{"User-Agent": true, requestIDHeader: true})
	}))
	table.Routes[0].Plain = false
	r.SetTable(table)
	c := r.client(1)
	send := func(scheme string) answer {
		return ask(c, request("GET", scheme+"://web.test/", nil,
			"X-Forwarded-For", "192.0.2.1, 192.0.2.2", "X-Forwarded-For", "10.0.0.7", "X-Forwarded-Proto", "https",
			"X-Forwarded-Host", "front.test", "X-Forwarded-Port", "444", "Forwarded", "for=192.0.2.1", "X-Real-Ip", "192.0.2.1",
			"X_Forwarded_For", "192.0.2.1", "X-real_ip", "192.0.2.1", "True-Client-Ip", "192.0.2.2", "Connection", "X-Real-Ip"))
	}
	lines := func(l ...string) string { return strings.Join(l, "\r\n") + "\r\n" }
	want(t, "HTTP from a stranger", send("http").code, 308)
	want(t, "HTTPS from a stranger", send("https").body,
		lines("X-Forwarded-For: 127.0.0.1", "X-Forwarded-Host: web.test", "X-Forwarded-Proto: https", "X-Real-Ip: 127.0.0.1"))

	table.Trusted = []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8"), netip.MustParsePrefix("10.0.0.0/8")}
	r.SetTable(table)
	want(t, "a trusted proxy that ended TLS", send("http").body,
		lines("Forwarded: for=192.0.2.1", "True-Client-Ip: 192.0.2.2", "X-Forwarded-For: 192.0.2.1, 192.0.2.2, 10.0.0.7, 127.0.0.1",
			"X-Forwarded-Host: front.test", "X-Forwarded-Port: 444", "X-Forwarded-Proto: https", "X-Real-Ip: 192.0.2.2"))
	want(t, "a trusted proxy that got HTTP", get(c).code, 308)
}

func TestCertificateIsChosenByServerName(t *testing.T) {
	t.Parallel()
	r := onLoopback(t)
	shown := func(name string, expected []byte) error {
		c, err := tls.Dial("tcp", r.secure, &tls.Config{ServerName: name, InsecureSkipVerify: true})
		if err != nil {
			return err
		}
		defer c.Close()
		if block, _ := pem.Decode(expected); block == nil || !bytes.Equal(c.ConnectionState().PeerCertificates[0].Raw, block.Bytes) {
			t.Errorf("%q got the certificate of %v", name, c.ConnectionState().PeerCertificates[0].DNSNames)
		}
		return nil
	}
	wildcard, exact := selfSigned(t, "*.web.test"), selfSigned(t, "a.web.test")
	pems := map[string][]byte{"*.web.test": wildcard, "a.web.test": exact, "bad.test": exact[:len(exact)-100]}
	for range 2 {
		if err := r.SetCertificates(pems); err == nil || !strings.HasPrefix(err.Error(), "read the certificate of bad.test: ") {
			t.Errorf("a bad PEM: %v", err)
		}
	}
	must(t, shown("A.web.test", exact))
	must(t, shown("b.web.test", wildcard))
	for _, name := range []string{"bad.test", "web.test", "c.b.web.test", ""} {
		if err := shown(name, nil); err == nil || !strings.Contains(err.Error(), "unrecognized name") {
			t.Errorf("handshake for %q: %v", name, err)
		}
	}

	parsed, renewed := r.certificates.Load().names["*.web.test"], selfSigned(t, "a.web.test")
	must(t, r.SetCertificates(map[string][]byte{"*.web.test": bytes.Clone(wildcard), "a.web.test": renewed}))
	must(t, shown("a.web.test", renewed))
	want(t, "an unchanged PEM is reused", r.certificates.Load().names["*.web.test"] == parsed, true)
	want(t, "PEMs that are kept", len(r.certificates.Load().parsed), 2)
}

func TestProxyKeepsAnEscapedSlashWhileEscapingOtherCharacters(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *rig) {
		r.SetTable(web(r.copy("v1", func(w http.ResponseWriter, req *http.Request) { fmt.Fprint(w, req.RequestURI) })))
		want(t, "target", readAnswer(r.open("GET /a%2fb|ü[1] HTTP/1.1\r\nHost: web.test\r\n\r\n")).body, "/a%2fb%7C%C3%BC[1]")
	})
}
