package proxy

import (
	"crypto/sha256"
	"encoding/hex"
	"net/http"
	"slices"
)

// digest returns the name of a pool or of a copy in a cookie. It is the same on all hosts.
func digest(text string) string {
	sum := sha256.Sum256([]byte(text))
	return hex.EncodeToString(sum[:8])
}

// pick returns the copy that the request's cookie names, if it can take the request, or else the next in turn.
func (x *exchange) pick(p *pool, tried []*endpoint, repeatable bool) *backend {
	if p == nil || !x.sticky {
		return p.pick(tried, repeatable)
	}
	if c, err := x.in.Cookie(p.cookie); err == nil {
		i := slices.IndexFunc(p.backends, func(b backend) bool { return b.id == c.Value })
		if i >= 0 && !slices.Contains(tried, p.backends[i].endpoint) && !p.backends[i].record.isOutlier() && p.backends[i].admit() {
			return &p.backends[i]
		}
	}
	return p.pick(tried, repeatable)
}

// stick makes the cookie name the copy that has answered.
func (x *exchange) stick(answer http.Header) {
	name := x.table.pools[x.target].cookie
	if c, err := x.in.Cookie(name); err != nil || c.Value != x.asked.id {
		c := http.Cookie{Name: name, Value: x.asked.id, Path: "/", HttpOnly: true, Secure: x.secure(), SameSite: http.SameSiteLaxMode} //nolint:gosec // a route may be plain
		answer.Add("Set-Cookie", c.String())
	}
}
