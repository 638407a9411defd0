package control

import (
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
)

func TestWhichTokensExpireSoon(t *testing.T) {
	const day = 24 * 60 * 60 * 1000
	now := time.UnixMilli(1000 * day)
	token := func(name string, age, left, used int64) state.PutToken {
		return state.PutToken{Terms: &state.TokenTerms{Operator: name, Created: now.UnixMilli() - age*day, Expires: now.UnixMilli() + left*day, LastUsed: used}}
	}
	for name, c := range map[string]struct {
		tokens []state.PutToken
		want   int
	}{
		"in three days":      {[]state.PutToken{token("ci", 87, 3, 1)}, 1},
		"in a month":         {[]state.PutToken{token("ci", 60, 30, 1)}, 0},
		"never used":         {[]state.PutToken{token("ci", 87, 3, 0)}, 0},
		"expired":            {[]state.PutToken{token("ci", 91, -1, 1)}, 0},
		"made for some days": {[]state.PutToken{token("ci", 5, 1, 1)}, 0},
		"for hosts":          {[]state.PutToken{token("", 87, 3, 1)}, 0},
		"with a successor":   {[]state.PutToken{token("ci", 87, 3, 1), token("ci", 0, 90, 0)}, 0},
		"beside another":     {[]state.PutToken{token("ci", 87, 3, 1), token("ann", 0, 90, 0)}, 1},
	} {
		if got := expiringTokens(c.tokens, now); len(got) != c.want {
			t.Errorf("%s: %+v", name, got)
		}
	}
}
