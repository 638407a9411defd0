package proxy

import (
	"cmp"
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

// ServeHTTP answers a request itself, or forwards it to a copy.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	s.handlers.RLock()
	defer s.handlers.RUnlock()
	x := &exchange{server: s, request: r, table: s.routing.Load(), begun: time.Now()}
	x.peer = peerOf(r, x.table.Trusted)
	x.client.beginRequest(w, r, x.peer.requestID(r), &s.shuttingDown)
	defer x.client.finishRequest()
	w = &x.client

	r.URL.RawPath = escapeInvalidBytes(r.URL.RawPath)
	name, path := hostName(r.Host), r.URL.EscapedPath()
	if x.table.HealthPath != "" && path == x.table.HealthPath {
		fmt.Fprintln(w, "ok")
		return
	}
	x.path = path
	defer x.storeAndLog()

	site := lookupByName(x.table.sites, name)
	if site == nil {
		http.Error(w, "no route has this name", http.StatusMisdirectedRequest)
		return
	}

	// HTTP/2 allows a space in the method and the query, which would split the HTTP/1 request line sent to the copy.
	if r.Method == http.MethodConnect || strings.ContainsFunc(r.Method, notBase64URL) || !strings.HasPrefix(path, "/") || strings.Contains(r.URL.RawQuery, " ") {
		http.Error(w, "the method or the target of the request is invalid", http.StatusBadRequest)
		return
	}
	if token, ok := strings.CutPrefix(path, challengePath); ok && site.acme {
		answerChallenge(w, token, x.table.Thumbprint)
		return
	}

	route, ambiguous := site.match(path)
	if route != nil {
		x.target, x.store = route.target(), x.table.stores[route.App]
	}
	switch {
	case ambiguous:
		http.Error(w, `the path is ambiguous: send it without "..", "//" and escaped slashes`, http.StatusBadRequest)
	case route == nil:
		http.Error(w, "no route has this path", http.StatusNotFound)
	case route.Guard != nil && !inAnyPrefix(route.Guard.Clients, x.peer.client):
		http.Error(w, "the route takes no requests from "+x.peer.client.String(), http.StatusForbidden)
	case route.Redirect != "" || !route.Plain && !x.isHTTPS():
		w.Header().Set("Location", x.redirectOrigin(cmp.Or(route.Redirect, name), route)+r.URL.RequestURI())
		w.WriteHeader(http.StatusPermanentRedirect)
	default:
		x.forward(route)
	}
}

// isHTTPS reports whether the client has sent the request over HTTPS.
func (e *exchange) isHTTPS() bool { return e.request.TLS != nil || e.peer.terminatedTLS(e.request) }

// redirectOrigin returns the scheme, host and port for a redirect to name. It keeps the request's port unless the scheme
// changes.
func (e *exchange) redirectOrigin(name string, route *Route) string {
	scheme := "https://"
	_, port, _ := strings.Cut(e.request.Host, ":")
	switch {
	case e.isHTTPS():
	case route.Plain:
		scheme = "http://"
	case e.table.HTTPSPort == 0 || e.table.HTTPSPort == 443:
		port = ""
	default:
		port = strconv.Itoa(e.table.HTTPSPort)
	}
	return scheme + strings.TrimSuffix(name+":"+port, ":")
}

// answerChallenge answers an ACME HTTP-01 challenge statelessly, for any token. That is safe because the response is valid
// only for the mesh's own ACME account (RFC 8555, section 8.3).
func answerChallenge(w http.ResponseWriter, token, thumbprint string) {
	if thumbprint == "" || token == "" || len(token) > maxTokenLength || strings.ContainsFunc(token, notBase64URL) {
		http.Error(w, "no such challenge", http.StatusNotFound)
		return
	}
	w.Header().Set("Content-Type", "text/plain")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	fmt.Fprint(w, token, ".", thumbprint)
}
