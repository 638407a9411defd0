package proxy

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"net/http"
	"slices"
	"time"
)

// cookieID returns the short hash that identifies a pool or a copy in a sticky cookie. It is the same on all hosts.
func cookieID(text string) string {
	sum := sha256.Sum256([]byte(text))
	return hex.EncodeToString(sum[:8])
}

// stickyCopy returns the copy that the request's sticky cookie names. It returns nil if there is none, or if that copy cannot
// serve the client.
func (e *exchange) stickyCopy(p *pool) *backend {
	if p == nil || !e.sticky {
		return nil
	}
	c, err := e.request.Cookie(p.cookie)
	if err != nil {
		return nil
	}
	i := slices.IndexFunc(p.all, func(b backend) bool { return b.id == c.Value })
	if i < 0 || e.hasTried(&p.all[i]) || p.failsClient(&p.all[i], e.from.client) {
		return nil
	}
	if b := &p.all[i]; b.standby && b.sockets.givenUp.Load() && b.isAvoided(time.Now()) { // its host is lost, and a dial has failed
		return nil
	}
	return &p.all[i]
}

// substituteCopy returns the new copy of a sticky client that has lost its own, or nil. That is the copy in service whose hash
// with the client's address and cookies is the highest. So parallel requests reach one copy, whatever becomes of the old one
// meanwhile, and whichever of them fail.
func (e *exchange) substituteCopy(p *pool, now time.Time) (substitute *backend) {
	if !e.sticky {
		return nil
	}
	lost, err := e.request.Cookie(p.cookie)
	if err != nil {
		return nil
	}

	highest := ""
	for i := range p.backends {
		b := &p.backends[i]
		s, ejected := p.verdictOn(b, now)
		if b.id == lost.Value || e.hasTried(b) || e.hasTriedHostOf(b) || b.isAvoided(now) || ejected && s.hasSeveralClients() {
			continue
		}
		if hash := cookieID(fmt.Sprint(e.from.client, e.request.Header["Cookie"], b.id)); hash > highest {
			substitute, highest = b, hash
		}
	}
	return substitute
}

// failsClient reports whether a sticky client must leave its copy, and so lose its session. The copy must have failed this
// client, and have served nobody since. A second witness must agree: another client, or the mesh that diverts its traffic.
func (p *pool) failsClient(b *backend, client clientSet) bool {
	failures := b.health.failures()
	if failures.clients&client == 0 {
		return false
	}
	now := time.Now()
	s, isOutlier := p.verdictOn(b, now)
	return isOutlier && s.hasSeveralClients() || b.standby && now.Sub(failures.since) >= minHangTime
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
