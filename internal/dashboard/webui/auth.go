package webui

import (
	"cmp"
	"crypto/rand"
	"crypto/subtle"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"sync"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

// contentSecurityPolicy lets the dashboard load only its own files, and forbids turning text into markup.
const contentSecurityPolicy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; " +
	"base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'"

// headerKey is the HTTP header that carries the session key, which must accompany the session cookie.
const headerKey = "Ganglion-Session"

// headerSocketKey carries the session key of a WebSocket, for which a page can set no other header.
const headerSocketKey = "Sec-Websocket-Protocol"

// browserAuthenticator keeps other users of the machine, and other sites in the browser, away from the agent.
//
// A session needs both a cookie and a key. A browser sends the cookie to every port of 127.0.0.1, so any local server that
// the user visits learns it. The key is kept in the browser storage of the dashboard's origin, which includes the port.
type browserAuthenticator struct {
	addr          *net.TCPAddr
	onNewLoginURL func(next string)
	cookie        http.Cookie
	key           string

	mu   sync.Mutex
	code string
}

func newBrowserAuthenticator(addr *net.TCPAddr, onNewLoginURL func(string)) *browserAuthenticator {
	return &browserAuthenticator{
		addr: addr, onNewLoginURL: onNewLoginURL, key: rand.Text(), code: rand.Text(),
		cookie: http.Cookie{Name: fmt.Sprint("ganglion-", addr.Port), Value: rand.Text(), Path: "/", HttpOnly: true, SameSite: http.SameSiteStrictMode},
	}
}

// url returns the dashboard's URL with the one-time login code in the fragment, which a browser never sends to a server by
// itself.
func (a *browserAuthenticator) url() string {
	a.mu.Lock()
	defer a.mu.Unlock()
	return fmt.Sprintf("http://%s/#%s", a.addr, a.code)
}

// requireOwnOrigin sets the security headers, and refuses requests for a foreign host name (DNS rebinding) or from another
// origin. It allows any port, because the user may have forwarded the dashboard's port.
func (a *browserAuthenticator) requireOwnOrigin(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		h := w.Header()
		h.Set("Content-Security-Policy", contentSecurityPolicy)
		h.Set("Cache-Control", "no-store")
		h.Set("Cross-Origin-Opener-Policy", "same-origin")
		h.Set("Cross-Origin-Resource-Policy", "same-origin")
		h.Set("Referrer-Policy", "same-origin")
		h.Set("X-Content-Type-Options", "nosniff")

		name, origin := (&url.URL{Host: r.Host}).Hostname(), r.Header.Get("Origin")
		reads := (r.Method == http.MethodGet || r.Method == http.MethodHead) && r.Header.Get("Upgrade") == ""
		switch {
		case name != "127.0.0.1" && name != "localhost" && name != "::1":
			deny(w, "the dashboard is served only as 127.0.0.1 or localhost")
		case origin != "http://"+r.Host && (origin != "" || !reads):
			deny(w, "the request does not come from the dashboard's own origin")
		default:
			next.ServeHTTP(w, r)
		}
	})
}

// openSession exchanges the one-time login code for a session.
func (a *browserAuthenticator) openSession(w http.ResponseWriter, r *http.Request) {
	var req struct{ Code string }
	_ = json.NewDecoder(http.MaxBytesReader(w, r.Body, maxBody)).Decode(&req) // after an error the code is empty, and is refused
	if !a.redeemCode(req.Code) {
		deny(w, "this address was already used, or belongs to an earlier run; open the last one that ganglion printed")
		return
	}
	if a.onNewLoginURL != nil {
		a.onNewLoginURL(a.url())
	}
	http.SetCookie(w, &a.cookie)
	wire.WriteJSON(w, http.StatusOK, map[string]string{"key": a.key})
}

// redeemCode reports whether code is the current login code, and replaces it if so.
func (a *browserAuthenticator) redeemCode(code string) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if !constantTimeEqual(code, a.code) {
		return false
	}
	a.code = rand.Text()
	return true
}

func (a *browserAuthenticator) requireSession(next http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		key := cmp.Or(r.Header.Get(headerKey), r.Header.Get(headerSocketKey))
		if c, err := r.Cookie(a.cookie.Name); err != nil || !constantTimeEqual(c.Value, a.cookie.Value) || !constantTimeEqual(key, a.key) {
			deny(w, "this browser has no session; open the last address that ganglion printed")
			return
		}
		next(w, r)
	}
}

func constantTimeEqual(a, b string) bool {
	return subtle.ConstantTimeCompare([]byte(a), []byte(b)) == 1
}

func deny(w http.ResponseWriter, why string) {
	wire.WriteError(w, api.Errorf(api.CodeDenied, "%s", why))
}
