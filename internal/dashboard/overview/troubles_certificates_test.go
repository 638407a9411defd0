package overview

import (
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
)

func TestCertificateProblemsAreListed(t *testing.T) {
	const now, day = 1_000_000_000, 86400
	for _, c := range []struct {
		until, failing int64
		level          troubles.Level
		text           string
	}{
		{0, 0, "", ""},
		{now + day, 0, "", ""},
		{0, now - 5, troubles.Warning, "a.example.com has no valid certificate."},
		{0, now - 60, troubles.Critical, "a.example.com has no valid certificate."},
		{now - 1, now - 5, troubles.Critical, "a.example.com has no valid certificate."},
		{now + 20*day, now - day, troubles.Warning, "a.example.com needs a new certificate."},
		{now + 6*day, now - day, troubles.Critical, "a.example.com needs a new certificate within a week."},
	} {
		r := topology.RouteStatus{Route: intent.Route{Name: "a.example.com", TLS: intent.TLSAuto}, Until: c.until, Failing: c.failing, Why: "port 80 is closed"}
		got := Build(Input{Apps: []topology.AppStatus{{App: "web", State: topology.AppSteady, Routes: []topology.RouteStatus{r, r}}}}, time.Unix(now, 0)).Troubles
		if c.text == "" && len(got) == 0 {
			continue
		}
		if len(got) != 1 || got[0].Level != c.level || got[0].Text != c.text || !strings.Contains(got[0].Why, "80 is closed") {
			t.Errorf("%+v: %+v", c, got)
		}
	}
}
