package overview

import (
	"strconv"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
)

// TrafficRates describes the requests to each app with routes, as in "120/s, 0.4% 5xx, p95 35ms".
// The two readings were taken a time apart. A host counts only if both have its traffic.
func TrafficRates(before, now []api.HostUsage, apart time.Duration) map[string]string {
	earlier := map[string][]api.Traffic{}
	for _, h := range before {
		earlier[h.Host] = h.Traffic
	}
	sums := map[string]api.Traffic{}
	for _, h := range now {
		if len(earlier[h.Host]) == 0 || apart <= 0 {
			continue
		}
		for _, t := range api.TrafficSince(earlier[h.Host], h.Traffic) {
			sums[t.App] = sums[t.App].Plus(t)
		}
	}
	out := make(map[string]string, len(sums))
	for app, sum := range sums {
		n := float64(sum.Requests())
		if out[app] = figure(n/apart.Seconds()) + "/s"; n > 0 {
			out[app] += ", " + figure(100*float64(sum.Errors())/n) + "% 5xx"
		}
		if unanswered := float64(sum.Abandoned + sum.Hanging); unanswered > 0 {
			out[app] += ", " + figure(100*unanswered/(n+float64(sum.Hanging))) + "% unanswered"
		}
		if seconds, ok := sum.Quantile(0.95); ok {
			out[app] += ", p95 " + figure(1000*seconds) + "ms"
		}
	}
	return out
}

// figure gives a small number two significant digits, so that it never looks like zero.
func figure(x float64) string {
	if x >= 10 {
		return strconv.FormatFloat(x, 'f', 0, 64)
	}
	return strconv.FormatFloat(x, 'g', 2, 64)
}
