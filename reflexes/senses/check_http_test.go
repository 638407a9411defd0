package senses

import (
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/intent"
)

func TestHTTPRequestAndStatus(t *testing.T) {
	handler := func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.Host != "shop.invalid:8443" || r.TLS != nil && r.TLS.ServerName != "shop.invalid":
			w.WriteHeader(http.StatusMisdirectedRequest)
		case r.Header.Get("Authorization") != "Bearer x":
			w.WriteHeader(http.StatusUnauthorized)
		}
	}
	plain := server(t, handler)
	s := httptest.NewTLSServer(http.HandlerFunc(handler))
	defer s.Close()
	secure := Target{Addrs: plain.Addrs, Ports: map[string]int{"http": s.Listener.Addr().(*net.TCPAddr).Port}}
	host := map[string]string{"Host": "shop.invalid:8443"}
	both := map[string]string{"host": "shop.invalid:8443", "authorization": "Bearer x"}
	for name, c := range map[string]struct {
		check  intent.Check
		target Target
		want   string // empty: it passes
	}{
		"headers":             {intent.Check{Headers: both}, plain, ""},
		"https":               {intent.Check{Headers: both, Scheme: intent.SchemeHTTPS}, secure, ""},
		"expected status":     {intent.Check{Headers: host, Status: []int{200, 401}}, plain, ""},
		"another status":      {intent.Check{Headers: both, Status: []int{204}}, plain, "answered 200 OK; check.status is [204]"},
		"no credentials":      {intent.Check{Headers: host}, plain, "status = [401]"},
		"no host":             {intent.Check{}, plain, "a Host in check.headers"},
		"https to plain HTTP": {intent.Check{Scheme: intent.SchemeHTTPS}, plain, `remove scheme = "https"`},
	} {
		c.check.Type = intent.CheckHTTP
		err := probe(t, c.check, c.target, time.Minute)
		if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: %v, want %q", name, err, c.want)
		}
	}
}
