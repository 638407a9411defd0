package intent

import (
	"cmp"
	"maps"
	"slices"
	"strconv"
	"time"
)

// View is the current state of the mesh, as passed to the callback of [Live]. It records which values the callback reads.
// The leader reruns the callback when one of them changes.
//
// An unavailable or stale value reads as zero, so the callback needs no error handling. Everything that the callback
// declares after reading such a value is discarded, and the mesh keeps its last good declarations.
//
// A View is not safe for concurrent use.
type View struct{ eval *programEvaluation }

// Time returns the UTC time, rounded down to a multiple of the interval, which must be whole seconds. Unlike time.Now, it
// also makes the leader rerun the [Live] callback at that interval.
func (v View) Time(every time.Duration) time.Time {
	v.eval.recordInputAccess(Read{Topic: TopicTime, Every: Duration(every)}, !v.eval.view.Time.IsZero())
	return v.eval.view.Time.UTC().Truncate(every)
}

// Hosts returns the hosts that are not lost, sorted by name.
func (v View) Hosts() []HostView { return v.hosts(false) }

// LostHosts returns the lost hosts, sorted by name. They keep their last labels.
func (v View) LostHosts() []HostView { return v.hosts(true) }

func (v View) hosts(lost bool) (list []HostView) {
	v.eval.recordInputAccess(Read{Topic: TopicHosts}, true)
	for _, name := range sortedKeys(v.eval.view.Hosts) {
		if (v.eval.view.Hosts[name].State == HostLost) == lost {
			list = append(list, HostView{Name: name, eval: v.eval})
		}
	}
	return list
}

// Host returns one host. All its values are missing if the mesh has no such host.
func (v View) Host(name string) HostView { return HostView{Name: name, eval: v.eval, readScope: name} }

// Apps returns all apps of the mesh, by name.
func (v View) Apps() (list []AppView) {
	v.eval.recordInputAccess(Read{Topic: TopicApps}, true)
	for _, name := range sortedKeys(v.eval.view.Apps) {
		list = append(list, AppView{Name: name, eval: v.eval})
	}
	return list
}

// App returns one app. All its values are missing if the mesh has no such app.
func (v View) App(name string) AppView { return AppView{Name: name, eval: v.eval, readScope: name} }

// Sense returns the readings of the named sense, one per host. Hosts without a reading are omitted.
func (v View) Sense(name string) Metric {
	return Metric{eval: v.eval, read: Read{Topic: TopicSense, Name: name}, samples: v.eval.view.Senses[name]}
}

// HostView is one host of a View.
type HostView struct {
	Name string

	eval *programEvaluation
	// readScope is the host whose changes trigger a rerun. It is empty when the caller iterates over a list of hosts, so that a change to any host does.
	readScope string
}

// Exists reports whether the mesh has the host.
func (h HostView) Exists() bool {
	h.eval.recordInputAccess(Read{Topic: TopicHosts, Host: h.readScope}, true)
	_, ok := h.eval.view.Hosts[h.Name]
	return ok
}

// State returns the state of the host.
func (h HostView) State() HostState {
	data, ok := h.eval.view.Hosts[h.Name]
	h.recordRead(TopicState, "", ok)
	return cmp.Or(data.State, HostUp)
}

// Label returns a label of the host, or "" if it has none of that name.
func (h HostView) Label(name string) string { return h.labels(name)[name] }

// Labels returns all labels of the host.
func (h HostView) Labels() map[string]string { return maps.Clone(h.labels("")) }

func (h HostView) labels(name string) map[string]string {
	data, ok := h.eval.view.Hosts[h.Name]
	h.recordRead(TopicLabel, name, ok && (data.State != HostLost || data.Labels != nil))
	return data.Labels
}

// Vitals returns the load of the host.
func (h HostView) Vitals() Vitals {
	vitals := h.eval.view.Hosts[h.Name].Vitals
	h.recordRead(TopicVitals, "", vitals != nil)
	return *cmp.Or(vitals, &Vitals{})
}

// Sense returns the reading of the named sense on the host.
func (h HostView) Sense(name string) Metric {
	m := View{h.eval}.Sense(name)
	m.read.Host, m.samples, m.selection = h.readScope, h.eval.senseSamplesOfHost(name, h.Name), " on "+h.Name
	return m
}

func (h HostView) recordRead(topic Topic, name string, known bool) {
	h.eval.recordInputAccess(Read{Topic: topic, Host: h.readScope, Name: name}, true)
	if !known {
		h.eval.recordUnavailableInput(Read{Topic: topic, Host: h.Name, Name: name})
	}
}

// AppView is one app of a View.
type AppView struct {
	Name string

	eval      *programEvaluation
	readScope string // readScope is the app whose changes trigger a rerun. It is empty when the caller iterates over View.Apps, so that a change to any app does.
}

// Exists reports whether the mesh has the app.
func (a AppView) Exists() bool {
	a.eval.recordInputAccess(Read{Topic: TopicApps, App: a.readScope}, true)
	_, ok := a.eval.view.Apps[a.Name]
	return ok
}

// Wanted returns the number of copies that the app should have.
func (a AppView) Wanted() int { return a.data(TopicWanted).Wanted }

// Ready returns the number of the app's ready copies.
func (a AppView) Ready() int { return a.data(TopicReady).Ready }

// Rollout returns the app's rollout state: pending, rolling, steady, degraded, held or stopped.
func (a AppView) Rollout() string { return a.data(TopicRollout).Rollout }

func (a AppView) data(topic Topic) AppData {
	data, ok := a.eval.view.Apps[a.Name]
	a.eval.recordInputAccess(Read{Topic: topic, App: a.readScope}, true)
	if !ok {
		a.eval.recordUnavailableInput(Read{Topic: topic, App: a.Name})
	}
	return data
}

// CPU returns the cores that each ready copy uses.
func (a AppView) CPU() Metric {
	return Metric{eval: a.eval, read: Read{Topic: TopicCPU, App: a.Name}, samples: a.eval.view.Apps[a.Name].CPU}
}

// Memory returns the bytes that each ready copy uses.
func (a AppView) Memory() Metric {
	return Metric{eval: a.eval, read: Read{Topic: TopicMemory, App: a.Name}, samples: a.eval.view.Apps[a.Name].Memory}
}

// Metric returns all series of the named Prometheus metric from the app's ready copies. One of the app's ports must set
// Port.Scrape.
func (a AppView) Metric(name string) Metric {
	return Metric{eval: a.eval, read: Read{Topic: TopicMetric, App: a.Name, Name: name}, samples: a.eval.view.Apps[a.Name].Metrics[name]}
}

// Rate returns the increase per second of each series of a counter.
func (a AppView) Rate(name string) Metric {
	m := Metric{eval: a.eval, read: Read{Topic: TopicRate, App: a.Name, Name: name}}
	for _, s := range a.eval.view.Apps[a.Name].Metrics[name] {
		if s.Rate != nil {
			m.samples = append(m.samples, Sample{Labels: s.Labels, Value: *s.Rate})
		}
	}
	return m
}

// Requests returns the requests per second that reach the app through its routes. There is one value for each status class,
// even if it is zero, with the label "code" set to "1xx" through "5xx". Requests with an unfinished response have the code
// "open", which is present only while there are any.
func (a AppView) Requests() Metric {
	return Metric{eval: a.eval, read: Read{Topic: TopicRequests, App: a.Name}, samples: a.eval.view.Apps[a.Name].Requests}
}

// Percentile is a share of the requests, in percent.
type Percentile int

// The percentiles that AppView.Latency knows.
const (
	P50 Percentile = 50
	P90 Percentile = 90
	P95 Percentile = 95
	P99 Percentile = 99
)

// Latency returns the p-th percentile of the app's response time in seconds, as a single value. The value is missing while
// the app gets no requests.
func (a AppView) Latency(p Percentile) Metric {
	all := Metric{eval: a.eval, read: Read{Topic: TopicLatency, App: a.Name}, samples: a.eval.view.Apps[a.Name].Latency}
	return all.Where("percentile", strconv.Itoa(int(p)))
}

// Metric is a list of measured values. An empty Metric counts as a missing value; see View.
type Metric struct {
	eval      *programEvaluation
	read      Read
	samples   []Sample
	selection string // describes the selected host and labels, for Output.Because
}

// Known reports whether the metric has a value. It does not count as reading a missing value, so a program can check
// first and use a fallback.
func (m Metric) Known() bool {
	m.eval.recordInputAccess(m.read, true)
	return len(m.samples) > 0
}

// Where returns only the samples whose given label has the given value.
func (m Metric) Where(label, value string) Metric {
	all := m.samples
	m.samples, m.selection = nil, m.selection+" with "+label+"="+value
	for _, s := range all {
		if s.Labels[label] == value {
			m.samples = append(m.samples, s)
		}
	}
	return m
}

// Labels returns the values that a label has, sorted.
func (m Metric) Labels(label string) (list []string) {
	for _, s := range m.Samples() {
		if value := s.Labels[label]; value != "" {
			list = append(list, value)
		}
	}
	slices.Sort(list)
	return slices.Compact(list)
}

// Samples returns all values with their labels. Sample.Rate is always nil; use AppView.Rate to get rates.
func (m Metric) Samples() []Sample {
	m.eval.recordInputAccess(m.read, len(m.samples) > 0)
	list := slices.Clone(m.samples)
	for i := range list {
		list[i].Rate = nil
	}
	return list
}

// Sum returns the sum of the values.
func (m Metric) Sum() float64 { return m.reduce("", sum) }

// Avg returns the mean of the values.
func (m Metric) Avg() float64 {
	return m.reduce("the mean of ", func(list []float64) float64 { return sum(list) / float64(len(list)) })
}

// Min returns the lowest value.
func (m Metric) Min() float64 { return m.reduce("the lowest ", slices.Min) }

// Max returns the highest value.
func (m Metric) Max() float64 { return m.reduce("the highest ", slices.Max) }

func (m Metric) reduce(reasonPrefix string, reduce func([]float64) float64) float64 {
	var list []float64
	for _, s := range m.samples {
		if s.Text == "" {
			list = append(list, s.Value)
		}
	}
	if m.eval.recordInputAccess(m.read, len(list) > 0); len(list) == 0 {
		return 0
	}

	// Save a text such as "rate of jobs was 12". Users see it as the reason why an app was changed.
	name := m.read.Name
	switch m.read.Topic {
	case TopicRate:
		name = "rate of " + name
	case TopicRequests:
		name = "rate of requests to " + m.read.App
	case TopicCPU, TopicMemory, TopicLatency:
		name = string(m.read.Topic) + " of " + m.read.App
	default:
	}
	result := reduce(list)
	m.eval.addMetricToExplanation(reasonPrefix+name+m.selection, result)
	return result
}

func sum(list []float64) (total float64) {
	for _, x := range list {
		total += x
	}
	return total
}
