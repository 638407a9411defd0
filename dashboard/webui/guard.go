package webui

import (
	"crypto/rand"
	"crypto/subtle"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"sync"

	"github.com/ganglion-mesh/ganglion/agent/api"
)

// policy lets the page load only its own files, and forbids turning text into markup.
const policy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; " +
	"base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'"

// headerKey carries the second half of a session.
const headerKey = "Ganglion-Session"

// guard keeps other users of the machine, and other sites in the browser, from the agent.
//
// A session has two halves. A browser sends a cookie to every port of 127.0.0.1, so any local
// server that the user visits learns it. The key is kept in the storage of the page's origin,
// which includes the port.
type guard struct {
	addr   *net.TCPAddr
	used   func(next string)
	cookie http.Cookie
	key    string

	mu   sync.Mutex
	code string
}

func newGuard(addr *net.TCPAddr, used func(string)) *guard {
	return &guard{
		addr: addr, used: used, key: rand.Text(), code: rand.Text(),
		cookie: http.Cookie{Name: fmt.Sprint("ganglion-", addr.Port), Value: rand.Text(), Path: "/", HttpOnly: true, SameSite: http.SameSiteStrictMode},
	}
}

// url puts the code into the fragment, which a browser sends to no server by itself.
func (g *guard) url() string {
	g.mu.Lock()
	defer g.mu.Unlock()
	return fmt.Sprintf("http://%s/#%s", g.addr, g.code)
}

// fromPage refuses requests under a foreign name (DNS rebinding) and from another origin. It
// allows any port, because the user may have forwarded the page's own.
func (g *guard) fromPage(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		h := w.Header()
		h.Set("Content-Security-Policy", policy)
		h.Set("Cache-Control", "no-store")
		h.Set("Cross-Origin-Opener-Policy", "same-origin")
		h.Set("Cross-Origin-Resource-Policy", "same-origin")
		h.Set("Referrer-Policy", "same-origin")
		h.Set("X-Content-Type-Options", "nosniff")
		name, origin := (&url.URL{Host: r.Host}).Hostname(), r.Header.Get("Origin")
		reads := r.Method == http.MethodGet || r.Method == http.MethodHead
		switch {
		case name != "127.0.0.1" && name != "localhost" && name != "::1":
			deny(w, "the page is served only as 127.0.0.1 or localhost")
		case origin != "http://"+r.Host && (origin != "" || !reads):
			deny(w, "the request does not come from the page's own origin")
		default:
			next.ServeHTTP(w, r)
		}
	})
}

// openSession trades the code for a session.
func (g *guard) openSession(w http.ResponseWriter, r *http.Request) {
	var req struct{ Code string }
	_ = json.NewDecoder(http.MaxBytesReader(w, r.Body, maxBody)).Decode(&req) // then the code is empty
	if !g.spend(req.Code) {
		deny(w, "this address was already used, or belongs to an earlier run; open the last one that ganglion printed")
		return
	}
	if g.used != nil {
		g.used(g.url())
	}
	http.SetCookie(w, &g.cookie)
	api.WriteJSON(w, http.StatusOK, map[string]string{"key": g.key})
}

// spend reports whether code is the current code, and replaces it if so.
func (g *guard) spend(code string) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !equal(code, g.code) {
		return false
	}
	g.code = rand.Text()
	return true
}

func (g *guard) inSession(next http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if c, err := r.Cookie(g.cookie.Name); err != nil || !equal(c.Value, g.cookie.Value) || !equal(r.Header.Get(headerKey), g.key) {
			deny(w, "this browser has no session; open the last address that ganglion printed")
			return
		}
		next(w, r)
	}
}

func equal(a, b string) bool { return subtle.ConstantTimeCompare([]byte(a), []byte(b)) == 1 }

func deny(w http.ResponseWriter, why string) {
	api.WriteError(w, api.Errorf(api.CodeDenied, "%s", why))
}
