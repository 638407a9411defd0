package samples

import (
	"cmp"
	"fmt"
	"strconv"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
)

// trafficSources lists the hosts to poll for an app's HTTP traffic: all those with a working ingress. Queries for the
// request rate and for the latency use the same sources.
func trafficSources(read intent.Read, state *state.State, obs state.Observations) (list []metricSource, why string) {
	switch app, ok := state.App(read.App); {
	case !ok:
		return nil, "there is no app " + read.App
	case len(app.Spec.Routes) == 0:
		return nil, fmt.Sprintf("app %s has no route", read.App)
	}
	for host := range state.EachHost() {
		if o := obs.Hosts[host.Name]; o.Alive && o.Ingress {
			list = append(list, metricSource{read: intent.Read{Topic: intent.TopicRequests, App: read.App}, host: host.Name})
		}
	}
	if len(list) == 0 {
		return nil, "no host has a working ingress"
	}
	return list, ""
}

// trafficWindow holds the recent requests to an app through one host.
type trafficWindow struct {
	last      []api.Traffic
	intervals []trafficInterval
}

// sum adds up the request counts over the whole window. The counts of requests in flight are gauges, so for those it takes
// the latest value.
func (w trafficWindow) sum() (all api.Traffic) {
	for _, step := range w.intervals {
		all = all.Plus(step.Traffic)
		all.Hanging, all.Open = step.Hanging, step.Open
	}
	return all
}

// trafficInterval holds the requests between two readings.
type trafficInterval struct {
	start time.Time
	api.Traffic
}

// recordTraffic takes an ingress's cumulative request counters, and appends their increase since the last poll to the
// sliding window. It drops the intervals that began before windowStart.
func (h *sourceHistory) recordTraffic(counters []api.Traffic, now, windowStart time.Time) {
	var appTraffic []api.Traffic
	for _, t := range counters {
		if t.App == h.read.App {
			appTraffic = append(appTraffic, t)
		}
	}

	w, step := &h.traffic, trafficInterval{start: h.measuredAt}
	for _, t := range api.TrafficSince(w.last, appTraffic) {
		step.Traffic = step.Plus(t)
	}
	w.last, w.intervals, h.measuredAt = appTraffic, append(w.intervals, step), now
	for len(w.intervals) > maxPoints || len(w.intervals) > 0 && w.intervals[0].start.Before(windowStart) {
		w.intervals = w.intervals[1:]
	}
}

// combineTraffic returns the request rates or the latency percentiles of an app over all ingress hosts, or why they are
// missing.
func combineTraffic(read intent.Read, sources []metricSource, readings map[metricSource]*sourceHistory, cutoff time.Time) (list []intent.Sample, why string) {
	var all api.Traffic
	var rates [6]float64 // by the first digit of the status
	for _, from := range sources {
		r := readings[from]
		if r.measuredAt.Before(cutoff) {
			return nil, cmp.Or(r.failure, fmt.Sprintf("host %s is yet to be asked", r.host))
		}
		if len(r.traffic.intervals) == 0 {
			return nil, fmt.Sprintf("the ingress on %s needs a second reading", r.host)
		}
		one := r.traffic.sum()
		for digit := range rates {
			rates[digit] += float64(one.Class(digit)) / r.measuredAt.Sub(r.traffic.intervals[0].start).Seconds()
		}
		all = all.Plus(one)
	}

	if read.Topic == intent.TopicRequests {
		for digit := 1; digit < len(rates); digit++ {
			list = append(list, intent.Sample{Labels: map[string]string{"code": strconv.Itoa(digit) + "xx"}, Value: roundSignificant(rates[digit])})
		}
		// Count requests that are still open, such as long polls, as traffic too. Always divide by the full window length: a
		// window that has only just begun would make them look like a burst.
		if all.Open > 0 {
			list = append(list, intent.Sample{Labels: map[string]string{"code": "open"}, Value: roundSignificant(float64(all.Open) / rateSpan.Seconds())})
		}
		return list, ""
	}

	for _, p := range []intent.Percentile{intent.P50, intent.P90, intent.P95, intent.P99} {
		seconds, ok := all.Quantile(float64(p) / 100)
		if !ok {
			return nil, fmt.Sprintf("app %s has had no request lately", read.App)
		}
		list = append(list, intent.Sample{Labels: map[string]string{"percentile": strconv.Itoa(int(p))}, Value: roundSignificant(seconds)})
	}
	return list, ""
}

// roundSignificant returns x with four significant digits.
func roundSignificant(x float64) float64 {
	x, _ = strconv.ParseFloat(strconv.FormatFloat(x, 'g', 4, 64), 64) // parses NaN and infinities too
	return x
}
