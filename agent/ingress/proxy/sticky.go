package proxy

import (
	"crypto/sha256"
	"encoding/hex"
	"net/http"
	"slices"
)

// cookieID returns the short hash that identifies a pool or a copy in a sticky cookie. It is the same on all hosts.
func cookieID(text string) string {
	sum := sha256.Sum256([]byte(text))
	return hex.EncodeToString(sum[:8])
}

// pickCopy returns the copy that the request's sticky cookie names, if that copy can take the request. Otherwise it returns
// the pool's next copy.
func (e *exchange) pickCopy(p *pool, tried []*endpoint, repeatable bool) *backend {
	if p == nil || !e.sticky {
		return p.pick(tried, repeatable)
	}
	if c, err := e.request.Cookie(p.cookie); err == nil {
		i := slices.IndexFunc(p.backends, func(b backend) bool { return b.id == c.Value })
		if i >= 0 && !slices.Contains(tried, p.backends[i].endpoint) && !p.backends[i].health.isOutlier() && p.backends[i].allowRequest() {
			return &p.backends[i]
		}
	}
	return p.pick(tried, repeatable)
}

// setStickyCookie adds a Set-Cookie header for the copy that has responded, unless the request's cookie already names that
// copy.
func (e *exchange) setStickyCookie(answer http.Header) {
	name := e.table.pools[e.target].cookie
	if c, err := e.request.Cookie(name); err != nil || c.Value != e.chosen.id {
		c := http.Cookie{Name: name, Value: e.chosen.id, Path: "/", HttpOnly: true, Secure: e.isHTTPS(), SameSite: http.SameSiteLaxMode} //nolint:gosec // a route may be plain
		answer.Add("Set-Cookie", c.String())
	}
}
