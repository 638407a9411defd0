package overview

import (
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

const (
	// A name is a critical trouble once it has lacked a certificate for uncertifiedFor, or once its
	// certificate ends within endsSoon.
	uncertifiedFor = time.Minute
	endsSoon       = 7 * 24 * time.Hour
)

// certificateTroubles reports the names of an app that have no valid certificate as one trouble, and
// those that get no new one as another. Each has the cause of the name whose certificate ends first.
func certificateTroubles(st topology.AppStatus, now time.Time) (out []Trouble) {
	for _, valid := range []bool{false, true} {
		var names []string
		var first topology.RouteStatus
		for _, r := range st.Routes {
			if r.Failing == 0 || r.Until > now.Unix() != valid || slices.Contains(names, r.Name) {
				continue
			}
			if names = append(names, r.Name); len(names) == 1 || r.Until < first.Until {
				first = r
			}
		}
		if len(names) == 0 {
			continue
		}
		t := Trouble{Level: Warning, App: st.App, Text: list(names) + plural(len(names), " has", " have") + " no valid certificate.", Why: sentence(first.Why), key: "certificate/" + st.App}
		until := time.Unix(first.Until, 0).UTC()
		if valid {
			t.Text = list(names) + plural(len(names), " needs", " need") + " a new certificate."
			t.Why = sentences(t.Why, "The present one of "+first.Name+" serves until "+until.Format(time.DateTime)+" UTC.")
		}
		if first.Until != 0 && until.Sub(now) < endsSoon || first.Until == 0 && now.Sub(time.Unix(first.Failing, 0)) >= uncertifiedFor {
			t.Level = Critical
		}
		if first.Secret() == "" {
			t.Advice, t.Command = "Mend the cause. The leader tries again by itself, or at once with:", command("certificate", "renew", first.Name)
		}
		out = append(out, t)
	}
	return out
}
