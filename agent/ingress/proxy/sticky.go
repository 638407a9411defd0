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
	return &p.all[i]
}

// takeTurn returns the position in the rotation at which the search for a copy begins. A sticky client that has lost its copy
// begins at the other copy that has the highest hash with its address and cookies. So its parallel requests reach one new
// copy, also if the old one leaves the rotation meanwhile.
func (e *exchange) takeTurn(p *pool, rotation []backend) (turn uint32) {
	if !e.sticky {
		return p.turn.Add(1)
	}
	lost, err := e.request.Cookie(p.cookie)
	if err != nil {
		return p.turn.Add(1)
	}

	highest := ""
	for i, b := range rotation {
		if hash := cookieID(fmt.Sprint(e.from.client, e.request.Header["Cookie"], b.id)); b.id != lost.Value && hash > highest {
			turn, highest = uint32(i), hash
		}
	}
	return turn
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
