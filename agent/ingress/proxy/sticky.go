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
func (x *exchange) pickCopy(p *pool, tried []*endpoint, repeatable bool) *backend {
	if p == nil || !x.sticky {
		return p.pick(tried, repeatable)
	}
	if c, err := x.in.Cookie(p.cookie); err == nil {
		i := slices.IndexFunc(p.backends, func(b backend) bool { return b.id == c.Value })
		if i >= 0 && !slices.Contains(tried, p.backends[i].endpoint) && !p.backends[i].health.isOutlier() && p.backends[i].admit() {
			return &p.backends[i]
		}
	}
	return p.pick(tried, repeatable)
}

// setStickyCookie adds a Set-Cookie header for the copy that has responded, unless the request's cookie already names that
// copy.
func (x *exchange) setStickyCookie(answer http.Header) {
	name := x.table.pools[x.target].cookie
	if c, err := x.in.Cookie(name); err != nil || c.Value != x.chosen.id {
		c := http.Cookie{Name: name, Value: x.chosen.id, Path: "/", HttpOnly: true, Secure: x.isHTTPS(), SameSite: http.SameSiteLaxMode} //nolint:gosec // a route may be plain
		answer.Add("Set-Cookie", c.String())
	}
}
