package overview

import (
	"strconv"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
)

// TrafficRates summarises each app's ingress traffic between two readings of the counters, as in "120/s, 0.4% 5xx, p95
// 35ms". A host is included only if it appears in both readings.
func TrafficRates(before, after []api.HostUsage, interval time.Duration) map[string]string {
	earlier := map[string][]api.Traffic{}
	for _, h := range before {
		earlier[h.Host] = h.Traffic
	}
	sums := map[string]api.Traffic{}
	for _, h := range after {
		if len(earlier[h.Host]) == 0 || interval <= 0 {
			continue
		}
		for _, t := range api.TrafficSince(earlier[h.Host], h.Traffic) {
			sums[t.App] = sums[t.App].Plus(t)
		}
	}

	out := make(map[string]string, len(sums))
	for app, sum := range sums {
		n := float64(sum.Requests())
		if out[app] = formatNumber(n/interval.Seconds()) + "/s"; n > 0 {
			out[app] += ", " + formatNumber(100*float64(sum.Errors())/n) + "% 5xx"
		}
		if unanswered := float64(sum.Abandoned + sum.Hanging); unanswered > 0 {
			out[app] += ", " + formatNumber(100*unanswered/(n+float64(sum.Hanging))) + "% unanswered"
		}
		if seconds, ok := sum.Quantile(0.95); ok {
			out[app] += ", p95 " + formatNumber(1000*seconds) + "ms"
		}
	}
	return out
}

// formatNumber formats x without decimals, or below 10 with two significant digits, so that a small number never looks like
// zero.
func formatNumber(x float64) string {
	if x >= 10 {
		return strconv.FormatFloat(x, 'f', 0, 64)
	}
	return strconv.FormatFloat(x, 'g', 2, 64)
}
