package control

import (
	"context"
	"crypto/tls"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// The mesh warns about a certificate or token during the last 7 days of its lifetime, or during the last sixth if that is
// shorter. The automatic renewal of a certificate starts well before that.
const (
	expiryWarning = 7 * 24 * time.Hour
	lifeShare     = 6
)

func expiresSoon(from, until, now time.Time) bool {
	return until.Sub(now) < min(expiryWarning, until.Sub(from)/lifeShare)
}

// addAppCertificateExpiry sets RouteStatus.AppUntil if the app still uses an older certificate that expires soon. The
// state has only the dates of the current certificate, so the older one is read from its secret.
func (ctl *Control) addAppCertificateExpiry(ctx context.Context, current *state.State, st topology.AppStatus) {
	for i, route := range st.Routes {
		pair, stale := state.OldestCertificateInUse(current, st.App, route.Name)
		if !stale {
			continue
		}
		text, err := ctl.cfg.Vault.Open(ctx, current, pair.Name, pair.Version)
		if err != nil {
			continue // a copy that lacks its secret reports that itself
		}
		if cert, err := tls.X509KeyPair(text, text); err == nil && expiresSoon(cert.Leaf.NotBefore, cert.Leaf.NotAfter, time.Now()) {
			st.Routes[i].AppUntil = cert.Leaf.NotAfter.Unix()
		}
	}
}

// expiringTokens returns the operators' tokens that are in use and expire soon, unless a longer-lasting token has the
// same operator name. It skips tokens issued for less than a week, which are meant to expire.
func expiringTokens(tokens []state.PutToken, now time.Time) (list []api.ExpiringToken) {
	for _, t := range tokens {
		if !t.IsOperatorToken() || t.Terms.Expires == 0 || t.Expired(now) || t.Terms.LastUsed == 0 && len(t.Terms.Keys) == 0 {
			continue
		}
		created, expires := time.UnixMilli(t.Terms.Created), time.UnixMilli(t.Terms.Expires).UTC()
		if expires.Sub(created) < expiryWarning || !expiresSoon(created, expires, now) {
			continue
		}

		succeeds := func(o state.PutToken) bool {
			return o.IsOperatorToken() && o.Terms.Operator == t.Terms.Operator && (o.Terms.Expires == 0 || o.Terms.Expires > t.Terms.Expires)
		}
		if !slices.ContainsFunc(tokens, succeeds) {
			list = append(list, api.ExpiringToken{Operator: t.Terms.Operator, Expires: expires})
		}
	}
	return list
}
