package intent

import (
	"cmp"
	"maps"
	"slices"
	"strconv"
	"time"
)

// View is the mesh as the function of Live sees it. Its methods note each value that they return,
// and the function runs again when one of those changes.
//
// A value that is missing or stale is returned as zero, so that the function can go on. Nothing
// that the function declares after that is applied: the mesh keeps its last good declarations.
//
// A View is not safe for concurrent use.
type View struct{ e *evaluation }

// Time returns the time in UTC, rounded down to a multiple of every. That is a whole number of
// seconds, and the function runs that often. A call of time.Now does not make it run again.
func (v View) Time(every time.Duration) time.Time {
	v.e.read(Read{Topic: TopicTime, Every: Duration(every)}, !v.e.view.Time.IsZero())
	return v.e.view.Time.UTC().Truncate(every)
}

// Hosts returns the hosts that are not lost, by name.
func (v View) Hosts() []HostView { return v.hosts(false) }

// LostHosts returns the other hosts, by name. They keep their last labels.
func (v View) LostHosts() []HostView { return v.hosts(true) }

func (v View) hosts(lost bool) (list []HostView) {
	v.e.read(Read{Topic: TopicHosts}, true)
	for _, name := range sortedKeys(v.e.view.Hosts) {
		if (v.e.view.Hosts[name].State == HostLost) == lost {
			list = append(list, HostView{Name: name, e: v.e})
		}
	}
	return list
}

// Host returns one host. All its values are missing if the mesh has no such host.
func (v View) Host(name string) HostView { return HostView{Name: name, e: v.e, only: name} }

// Apps returns all apps of the mesh, by name.
func (v View) Apps() (list []AppView) {
	v.e.read(Read{Topic: TopicApps}, true)
	for _, name := range sortedKeys(v.e.view.Apps) {
		list = append(list, AppView{Name: name, e: v.e})
	}
	return list
}

// App returns one app. All its values are missing if the mesh has no such app.
func (v View) App(name string) AppView { return AppView{Name: name, e: v.e, only: name} }

// Sense returns the readings of a declared sense on all hosts that have one.
func (v View) Sense(name string) Metric {
	return Metric{e: v.e, read: Read{Topic: TopicSense, Name: name}, samples: v.e.view.Senses[name]}
}

// HostView is one host of a View.
type HostView struct {
	Name string

	e    *evaluation
	only string // Read.Host: empty for a host of a list
}

// Exists reports whether the mesh has the host.
func (h HostView) Exists() bool {
	h.e.read(Read{Topic: TopicHosts, Host: h.only}, true)
	_, ok := h.e.view.Hosts[h.Name]
	return ok
}

// State returns the state of the host.
func (h HostView) State() HostState {
	data, ok := h.e.view.Hosts[h.Name]
	h.read(TopicState, "", ok)
	return cmp.Or(data.State, HostUp)
}

// Label returns a label of the host, or "" if it has none of that name.
func (h HostView) Label(name string) string { return h.labels(name)[name] }

// Labels returns all labels of the host.
func (h HostView) Labels() map[string]string { return maps.Clone(h.labels("")) }

func (h HostView) labels(name string) map[string]string {
	data, ok := h.e.view.Hosts[h.Name]
	h.read(TopicLabel, name, ok && (data.State != HostLost || data.Labels != nil))
	return data.Labels
}

// Vitals returns the load of the host.
func (h HostView) Vitals() Vitals {
	vitals := h.e.view.Hosts[h.Name].Vitals
	h.read(TopicVitals, "", vitals != nil)
	return *cmp.Or(vitals, &Vitals{})
}

// Sense returns the reading of a declared sense on the host.
func (h HostView) Sense(name string) Metric {
	m := View{h.e}.Sense(name)
	m.read.Host, m.samples, m.where = h.only, h.e.senseOn(name, h.Name), " on "+h.Name
	return m
}

func (h HostView) read(topic Topic, name string, known bool) {
	h.e.read(Read{Topic: topic, Host: h.only, Name: name}, true)
	if !known {
		h.e.miss(Read{Topic: topic, Host: h.Name, Name: name})
	}
}

// AppView is one app of a View.
type AppView struct {
	Name string

	e    *evaluation
	only string // Read.App: empty for an app of a list
}

// Exists reports whether the mesh has the app.
func (a AppView) Exists() bool {
	a.e.read(Read{Topic: TopicApps, App: a.only}, true)
	_, ok := a.e.view.Apps[a.Name]
	return ok
}

// Wanted returns the number of copies that the app should have.
func (a AppView) Wanted() int { return a.data(TopicWanted).Wanted }

// Ready returns the number of its ready copies.
func (a AppView) Ready() int { return a.data(TopicReady).Ready }

// Rollout returns its state: pending, rolling, steady, degraded, held or stopped.
func (a AppView) Rollout() string { return a.data(TopicRollout).Rollout }

func (a AppView) data(topic Topic) AppData {
	data, ok := a.e.view.Apps[a.Name]
	a.e.read(Read{Topic: topic, App: a.only}, true)
	if !ok {
		a.e.miss(Read{Topic: topic, App: a.Name})
	}
	return data
}

// CPU returns the cores that each ready copy uses.
func (a AppView) CPU() Metric {
	return Metric{e: a.e, read: Read{Topic: TopicCPU, App: a.Name}, samples: a.e.view.Apps[a.Name].CPU}
}

// Memory returns the bytes that each ready copy uses.
func (a AppView) Memory() Metric {
	return Metric{e: a.e, read: Read{Topic: TopicMemory, App: a.Name}, samples: a.e.view.Apps[a.Name].Memory}
}

// Metric returns the series of one name from all ready copies. The app must have a port with Scrape.
func (a AppView) Metric(name string) Metric {
	return Metric{e: a.e, read: Read{Topic: TopicMetric, App: a.Name, Name: name}, samples: a.e.view.Apps[a.Name].Metrics[name]}
}

// Rate returns how fast each series of a counter grows in a second.
func (a AppView) Rate(name string) Metric {
	m := Metric{e: a.e, read: Read{Topic: TopicRate, App: a.Name, Name: name}}
	for _, s := range a.e.view.Apps[a.Name].Metrics[name] {
		if s.Rate != nil {
			m.samples = append(m.samples, Sample{Labels: s.Labels, Value: *s.Rate})
		}
	}
	return m
}

// Requests returns the requests a second that reach the app through its routes. There is one value
// for each label code from "1xx" to "5xx", also if it is zero. Requests whose answer has not
// ended have the code "open", which is there only while there are any.
func (a AppView) Requests() Metric {
	return Metric{e: a.e, read: Read{Topic: TopicRequests, App: a.Name}, samples: a.e.view.Apps[a.Name].Requests}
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

// Latency returns one value: the seconds within which that share of the requests was answered. It is
// missing while the app gets no requests.
func (a AppView) Latency(p Percentile) Metric {
	all := Metric{e: a.e, read: Read{Topic: TopicLatency, App: a.Name}, samples: a.e.view.Apps[a.Name].Latency}
	return all.Where("percentile", strconv.Itoa(int(p)))
}

// Metric is a list of measured values. A Metric without any is missing.
type Metric struct {
	e       *evaluation
	read    Read
	samples []Sample
	where   string // the selection, for reasons
}

// Known reports whether the metric has a value. A function that asks can choose what a missing
// value means.
func (m Metric) Known() bool {
	m.e.read(m.read, true)
	return len(m.samples) > 0
}

// Where returns the values that have a label with this value.
func (m Metric) Where(label, value string) Metric {
	all := m.samples
	m.samples, m.where = nil, m.where+" with "+label+"="+value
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

// Samples returns all values with their labels. None has a Rate: AppView.Rate has rates as its values.
func (m Metric) Samples() []Sample {
	m.e.read(m.read, len(m.samples) > 0)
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

func (m Metric) reduce(how string, reduce func([]float64) float64) float64 {
	var list []float64
	for _, s := range m.samples {
		if s.Text == "" {
			list = append(list, s.Value)
		}
	}
	if m.e.read(m.read, len(list) > 0); len(list) == 0 {
		return 0
	}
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
	m.e.computed(how+name+m.where, result)
	return result
}

func sum(list []float64) (total float64) {
	for _, x := range list {
		total += x
	}
	return total
}
