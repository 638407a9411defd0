package proxy

import (
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"
)

const (
	challengePath  = "/.well-known/acme-challenge/"
	maxTokenLength = 256
)

// handle answers a request itself, or forwards it to a copy.
func (s *Server) handle(w http.ResponseWriter, r *http.Request) {
	s.handlers.RLock()
	defer s.handlers.RUnlock()
	x := &exchange{server: s, in: r, table: s.routing.Load(), begun: time.Now()}
	x.client.begin(w, r, &s.ending)
	defer x.client.end()
	w = &x.client

	name, path := hostName(r.Host), r.URL.EscapedPath()
	site := byName(x.table.sites, name)
	if site == nil {
		http.Error(w, "no route has this name", http.StatusMisdirectedRequest)
		return
	}
	// HTTP/2 lets a space into the method and the query, which would split the line of HTTP/1.
	if r.Method == http.MethodConnect || strings.ContainsFunc(r.Method, notBase64URL) || !strings.HasPrefix(path, "/") || strings.Contains(r.URL.RawQuery, " ") {
		http.Error(w, "the method or the target of the request is invalid", http.StatusBadRequest)
		return
	}
	if token, ok := strings.CutPrefix(path, challengePath); ok && site.acme {
		answerChallenge(w, token, x.table.thumbprint)
		return
	}
	route, ambiguous := site.match(path)
	x.peer = peerOf(r, x.table.trusted)
	switch {
	case ambiguous:
		http.Error(w, `the path is ambiguous: send it without "..", "//" and escaped slashes`, http.StatusBadRequest)
	case route == nil:
		http.Error(w, "no route has this path", http.StatusNotFound)
	case !route.Plain && r.TLS == nil && !x.peer.endedTLS(r):
		if port := x.table.httpsPort; port != 0 && port != 443 {
			name += ":" + strconv.Itoa(port)
		}
		w.Header().Set("Location", "https://"+name+r.URL.RequestURI())
		w.WriteHeader(http.StatusPermanentRedirect)
	default:
		x.forward(appPort{route.App, route.Port})
	}
}

// answerChallenge answers HTTP-01 without knowing the order: the answer to any token is valid
// only for the mesh's account (RFC 8555, section 8.3).
func answerChallenge(w http.ResponseWriter, token, thumbprint string) {
	if thumbprint == "" || token == "" || len(token) > maxTokenLength || strings.ContainsFunc(token, notBase64URL) {
		http.Error(w, "no such challenge", http.StatusNotFound)
		return
	}
	w.Header().Set("Content-Type", "text/plain")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	fmt.Fprint(w, token, ".", thumbprint)
}
