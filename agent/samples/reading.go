package samples

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/intent"
)

const (
	rateSpan  = 30 * time.Second // time window for rates; it is longer in a large mesh, which is polled less often
	maxPoints = 32               // maximum number of points kept for one series, however often its host is asked
	mebibyte  = 1 << 20
)

// source identifies one metric at one place, such as the CPU usage of a particular copy or the request count of an app at
// one host's ingress.
type source struct {
	read   intent.Read // the query to send to the host; for a rate, it asks for the underlying counter
	host   string
	n, pid int // the copy's number and process ID; a new process is a new source
}

func (s source) copyID() string { return s.read.App + "/" + strconv.Itoa(s.n) }

func (s source) String() string {
	if s.read.Topic == intent.TopicSense {
		return "sense " + s.read.Name + " on " + s.host
	}
	return s.copyID() + " on " + s.host
}

// reading holds the last request to a source and its latest samples. Its methods read no clock.
type reading struct {
	source
	needsRates bool      // some query needs this value's rate of change, so a history must be kept
	askedAt    time.Time // when the source was last asked
	failure    string    // why the last request gave no reading

	at       time.Time // time of the last successful reading, which the fields below describe
	since    time.Time // start time of the copy's process, to detect a restart
	samples  []intent.Sample
	whyEmpty string                    // why there are no samples
	points   map[string][]counterPoint // recent values of each series; kept only if needsRates is set
	traffic  trafficWindow
}

type counterPoint struct {
	at    time.Time
	value float64
}

// record stores a host's answer in the reading. After a failure the previous samples stay in place.
func (r *reading) record(answer api.Samples, err error, now time.Time, span time.Duration) {
	c, ready := answer.Copies[r.copyID()]
	sense, sensed := answer.Senses[r.read.Name]
	var list []intent.Sample
	r.failure = ""
	switch topic := r.read.Topic; {
	case api.CodeOf(err) == api.CodeNotFound:
		r.failure = fmt.Sprintf("host %s runs an earlier release; upgrade it", r.host)
	case err != nil, cmp.Or(answer.Host, r.host) != r.host: // another host may have taken over the address
		r.failure = fmt.Sprintf("host %s does not answer", r.host)
	case topic == intent.TopicRequests && answer.TrafficFailed != "":
		r.failure = fmt.Sprintf("the ingress on %s: %s", r.host, answer.TrafficFailed)
	case topic == intent.TopicRequests:
		r.recordTraffic(answer.Traffic, now, now.Add(-span))
		return
	case topic == intent.TopicSense && !sensed:
		r.failure = fmt.Sprintf("%s has no reading yet", r.source)
	case topic == intent.TopicSense && sense.Failed != "":
		r.whyEmpty = fmt.Sprintf("%s: %s", r.source, sense.Failed)
	case topic == intent.TopicSense:
		list = []intent.Sample{{Value: sense.Value, Text: sense.Text}}
	case !ready:
		r.failure = fmt.Sprintf("%s is not ready", r.source)
	case topic == intent.TopicMetric && c.Failed[r.read.Name] != "":
		r.failure = fmt.Sprintf("%s: %s", r.source, c.Failed[r.read.Name])
	case topic == intent.TopicMetric:
		list, r.whyEmpty = c.Metrics[r.read.Name], fmt.Sprintf("%s has no series %s", r.source, r.read.Name)
	case c.Usage == nil:
		r.failure = fmt.Sprintf("%s: its host cannot measure its processes", r.source)
	case topic == intent.TopicCPU:
		list = []intent.Sample{{Value: c.Usage.CPUSeconds}}
	default:
		list = []intent.Sample{{Value: max(1, math.Round(float64(c.Usage.Memory)/mebibyte)) * mebibyte}}
	}
	if r.failure != "" {
		return
	}

	if !c.Since.Equal(r.since) {
		r.points = nil
	}
	r.at, r.since = now, c.Since
	r.storeSamples(list, now.Add(-span))
}

// storeSamples sorts the new samples and labels them with their host and copy. If rates are needed, it computes them over
// the time since windowStart.
func (r *reading) storeSamples(list []intent.Sample, oldest time.Time) {
	series := map[string]intent.Sample{}
	for _, s := range list {
		key := fmt.Sprintf("%q", s.Labels)
		for _, taken := series[key]; taken; _, taken = series[key] { // two ports may export the same series
			key += "+"
		}
		series[key] = s
	}

	earlier := r.points
	r.samples, r.points = nil, map[string][]counterPoint{}
	for _, key := range slices.Sorted(maps.Keys(series)) {
		s := intent.Sample{Labels: map[string]string{}, Value: series[key].Value, Text: series[key].Text}
		maps.Copy(s.Labels, series[key].Labels)
		if s.Labels["host"] = r.host; r.read.App != "" {
			s.Labels["copy"] = strconv.Itoa(r.n)
		}
		if r.needsRates {
			r.points[key], s.Rate = addPoint(earlier[key], counterPoint{r.at, s.Value}, oldest)
		}
		r.samples = append(r.samples, s)
	}
}

// addPoint appends a point to a counter's history, and drops the points before windowStart. It returns the history, and its
// rate per second to four significant digits.
func addPoint(points []counterPoint, p counterPoint, oldest time.Time) (_ []counterPoint, rate *float64) {
	if len(points) > 0 && p.value < points[len(points)-1].value {
		points = nil
	}
	for len(points) >= maxPoints || len(points) > 0 && points[0].at.Before(oldest) {
		points = points[1:]
	}
	points = append(points, p)
	if growth := roundSignificant((p.value - points[0].value) / p.at.Sub(points[0].at).Seconds()); isFinite(growth) { // with a single point the quotient is NaN, so there is no rate yet
		rate = &growth
	}
	return points, rate
}

// combineReadings merges the samples from all the hosts or copies that a query covers. If the data of any of them is older
// than the cutoff, it returns no samples. The string explains a missing or incomplete result.
func combineReadings(read intent.Read, sources []source, readings map[source]*reading, oldest time.Time) (list []intent.Sample, why string) {
	if read.OfIngress() {
		return combineTraffic(read, sources, readings, oldest)
	}

	found, rated := false, false
	for _, from := range sources {
		r := readings[from]
		if r.at.Before(oldest) {
			return nil, cmp.Or(r.failure, fmt.Sprintf("host %s is yet to be asked", r.host))
		}
		for _, s := range r.samples {
			found, rated = true, rated || s.Rate != nil
			if read.Topic != intent.TopicCPU {
				list = append(list, s)
			} else if s.Rate != nil {
				list = append(list, intent.Sample{Labels: s.Labels, Value: math.Round(*s.Rate*100) / 100})
			}
		}
	}

	switch {
	case !found:
		return nil, readings[sources[0]].whyEmpty
	case !rated && (read.Topic == intent.TopicCPU || read.Topic == intent.TopicRate):
		return list, fmt.Sprintf("the %s needs a second reading", read)
	}
	return list, ""
}
