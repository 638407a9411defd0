package samples

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"time"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
)

const (
	rateSpan  = 30 * time.Second // time window for rates; it is longer in a large mesh, which is polled less often
	maxPoints = 32               // maximum number of points kept for one series, however often its host is asked
	mebibyte  = 1 << 20
)

// metricSource identifies one metric at one place, such as the CPU usage of a particular copy or the request count of an app at
// one host's ingress.
type metricSource struct {
	read   intent.Read // the query to send to the host; for a rate, it asks for the underlying counter
	host   string
	n, pid int // the copy's number and process ID; a new process is a new source
}

func (s metricSource) copyID() string { return s.read.App + "/" + strconv.Itoa(s.n) }

func (s metricSource) String() string {
	if s.read.Topic == intent.TopicSense {
		return "sense " + s.read.Name + " on " + s.host
	}
	return s.copyID() + " on " + s.host
}

// sourceHistory holds the last request to a source and its latest samples. Its methods read no clock.
type sourceHistory struct {
	metricSource
	needsRates bool      // some query needs this value's rate of change, so a history must be kept
	askedAt    time.Time // when the source was last asked
	failure    string    // why the last request gave no reading

	measuredAt   time.Time // time of the last successful reading, which the fields below describe
	processStart time.Time // start time of the copy's process, to detect a restart
	samples      []intent.Sample
	whyEmpty     string                    // why there are no samples
	points       map[string][]counterPoint // recent values of each series; kept only if needsRates is set
	traffic      trafficWindow
}

type counterPoint struct {
	at    time.Time
	value float64
}

// record stores a host's answer in the reading. After a failure the previous samples stay in place.
func (h *sourceHistory) record(answer peerapi.Samples, err error, now time.Time, span time.Duration) {
	c, ready := answer.Copies[h.copyID()]
	sense, sensed := answer.Senses[h.read.Name]
	var list []intent.Sample
	h.failure = ""
	switch topic := h.read.Topic; {
	case err != nil, cmp.Or(answer.Host, h.host) != h.host: // another host may have taken over the address
		h.failure = fmt.Sprintf("host %s does not answer", h.host)
	case topic == intent.TopicRequests && answer.TrafficFailed != "":
		h.failure = fmt.Sprintf("the ingress on %s: %s", h.host, answer.TrafficFailed)
	case topic == intent.TopicRequests:
		h.recordTraffic(answer.Traffic, now, now.Add(-span))
		return
	case topic == intent.TopicSense && !sensed:
		h.failure = fmt.Sprintf("%s has no reading yet", h.metricSource)
	case topic == intent.TopicSense && sense.Failed != "":
		h.whyEmpty = fmt.Sprintf("%s: %s", h.metricSource, sense.Failed)
	case topic == intent.TopicSense:
		list = []intent.Sample{{Value: sense.Value, Text: sense.Text}}
	case !ready:
		h.failure = fmt.Sprintf("%s is not ready", h.metricSource)
	case topic == intent.TopicMetric && c.Failed[h.read.Name] != "":
		h.failure = fmt.Sprintf("%s: %s", h.metricSource, c.Failed[h.read.Name])
	case topic == intent.TopicMetric:
		list, h.whyEmpty = c.Metrics[h.read.Name], fmt.Sprintf("%s has no series %s", h.metricSource, h.read.Name)
	case c.Usage == nil:
		h.failure = fmt.Sprintf("%s: its host cannot measure its processes", h.metricSource)
	case topic == intent.TopicCPU:
		list = []intent.Sample{{Value: c.Usage.CPUSeconds}}
	default:
		list = []intent.Sample{{Value: max(1, math.Round(float64(c.Usage.Memory)/mebibyte)) * mebibyte}}
	}
	if h.failure != "" {
		return
	}

	if !c.Since.Equal(h.processStart) {
		h.points = nil
	}
	h.measuredAt, h.processStart = now, c.Since
	h.storeSamples(list, now.Add(-span))
}

// storeSamples sorts the new samples and labels them with their host and copy. If rates are needed, it computes them over
// the time since windowStart.
func (h *sourceHistory) storeSamples(list []intent.Sample, windowStart time.Time) {
	series := map[string]intent.Sample{}
	for _, s := range list {
		key := fmt.Sprintf("%q", s.Labels)
		for _, taken := series[key]; taken; _, taken = series[key] { // two ports may export the same series
			key += "+"
		}
		series[key] = s
	}

	earlier := h.points
	h.samples, h.points = nil, map[string][]counterPoint{}
	for _, key := range slices.Sorted(maps.Keys(series)) {
		s := intent.Sample{Labels: map[string]string{}, Value: series[key].Value, Text: series[key].Text}
		maps.Copy(s.Labels, series[key].Labels)
		if s.Labels["host"] = h.host; h.read.App != "" {
			s.Labels["copy"] = strconv.Itoa(h.n)
		}
		if h.needsRates {
			h.points[key], s.Rate = addPoint(earlier[key], counterPoint{h.measuredAt, s.Value}, windowStart)
		}
		h.samples = append(h.samples, s)
	}
}

// addPoint appends a point to a counter's history, and drops the points before windowStart. It returns the history, and its
// rate per second to four significant digits.
func addPoint(points []counterPoint, p counterPoint, windowStart time.Time) (_ []counterPoint, rate *float64) {
	if len(points) > 0 && p.value < points[len(points)-1].value {
		points = nil
	}
	for len(points) >= maxPoints || len(points) > 0 && points[0].at.Before(windowStart) {
		points = points[1:]
	}
	points = append(points, p)
	// with a single point the quotient is NaN, so there is no rate yet
	if growth := roundSignificant((p.value - points[0].value) / p.at.Sub(points[0].at).Seconds()); isFinite(growth) {
		rate = &growth
	}
	return points, rate
}

// combineReadings merges the samples from all the hosts or copies that a query covers. If the data of any of them is older
// than the cutoff, it returns no samples. The string explains a missing or incomplete result.
func combineReadings(query intent.Read, sources []metricSource, readings map[metricSource]*sourceHistory, cutoff time.Time) (list []intent.Sample, why string) {
	if query.OfIngress() {
		return combineTraffic(query, sources, readings, cutoff)
	}

	found, rated := false, false
	for _, from := range sources {
		r := readings[from]
		if r.measuredAt.Before(cutoff) {
			return nil, cmp.Or(r.failure, fmt.Sprintf("host %s is yet to be asked", r.host))
		}
		for _, s := range r.samples {
			found, rated = true, rated || s.Rate != nil
			if query.Topic != intent.TopicCPU {
				list = append(list, s)
			} else if s.Rate != nil {
				list = append(list, intent.Sample{Labels: s.Labels, Value: math.Round(*s.Rate*100) / 100})
			}
		}
	}

	switch {
	case !found:
		return nil, readings[sources[0]].whyEmpty
	case !rated && (query.Topic == intent.TopicCPU || query.Topic == intent.TopicRate):
		return list, fmt.Sprintf("the %s needs a second reading", query)
	}
	return list, ""
}
