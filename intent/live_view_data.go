package intent

import (
	"bytes"
	"encoding/json"
	"fmt"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// ViewData is a snapshot of the mesh state: the JSON that [Live] reads on its standard input. Missing and stale values are
// left out. Tests can build one, or load one with ParseView.
type ViewData struct {
	Time  time.Time           `json:"time,omitzero"`
	Hosts map[string]HostData `json:"hosts,omitempty"`
	Apps  map[string]AppData  `json:"apps,omitempty"`
	// Senses maps the name of each sense to its readings, at most one per host.
	Senses map[string][]Sample `json:"senses,omitempty"`
}

// HostState is the state of a host in ViewData.
type HostState string

// The states of a host.
const (
	HostUp       HostState = "up"
	HostDraining HostState = "draining"
	HostDrained  HostState = "drained"
	HostLost     HostState = "lost" // a lost host keeps its last labels, and has no vitals
)

// HostData holds the state, labels and resource usage of one host in ViewData.
type HostData struct {
	State  HostState         `json:"state,omitempty"` // empty: up
	Labels map[string]string `json:"labels,omitzero"` // for a lost host, nil means that the labels are unknown rather than empty
	Vitals *Vitals           `json:"vitals,omitempty"`
}

// Vitals are the shares of a host's resources that are in use, from 0 to 1.
type Vitals struct {
	CPU      float64 `json:"cpu"`
	Memory   float64 `json:"memory"`
	Disk     float64 `json:"disk"`     // used share of the file system that holds data_dir
	Pressure float64 `json:"pressure"` // share of the time in which tasks wait for CPU, memory or I/O
}

// AppData holds the copy counts, rollout state and metrics of one app in ViewData.
type AppData struct {
	Wanted int `json:"wanted"`
	Ready  int `json:"ready"`
	// Rollout is the state that ganglion status shows: pending, rolling, steady, degraded, held or stopped.
	Rollout string              `json:"rollout,omitempty"`
	CPU     []Sample            `json:"cpu,omitempty"`    // cores, for each ready copy
	Memory  []Sample            `json:"memory,omitempty"` // bytes, for each ready copy
	Metrics map[string][]Sample `json:"metrics,omitempty"`

	Requests []Sample `json:"requests,omitempty"` // requests per second, one sample for each status class (label "code")
	Latency  []Sample `json:"latency,omitempty"`  // response time in seconds, one sample for each value of the label "percentile"
}

// Sample is one measured value. Its labels depend on the source. Sense readings have "host". CPU and memory samples have
// "host" and "copy", and Prometheus metrics add their own labels to those two. Request rates have only "code", and latencies
// only "percentile".
type Sample struct {
	Labels map[string]string `json:"labels,omitempty"`
	Value  float64           `json:"value"`
	Rate   *float64          `json:"rate,omitempty"` // for a metric: the increase per second; nil until the metric was read twice
	Text   string            `json:"text,omitempty"` // a sense's output if it is not a number; Value is then unset
}

// ParseView parses a JSON snapshot of the mesh state, such as a test fixture saved with the command "ganglion live view".
func ParseView(data []byte) (view ViewData, err error) {
	data = bytes.TrimPrefix(data, []byte("\uFEFF"))
	if err := json.Unmarshal(data, &view); err != nil {
		return ViewData{}, fmt.Errorf("read view: %w%s", rewordJSONTypeError(err), jsonErrorPosition(data, err))
	}
	return view, nil
}

// Topic is a category of mesh state that a [View] offers, such as host labels or an app's CPU usage.
type Topic string

// The values of Read.Topic. The other fields of Read say which host, app or metric is meant.
const (
	TopicTime    Topic = "time"    // the current time, rounded down to Read.Every
	TopicHosts   Topic = "hosts"   // which hosts exist and which are lost; Read.Host can narrow this to one host
	TopicState   Topic = "state"   // the state of the host Read.Host
	TopicLabel   Topic = "label"   // the label Read.Name of the host Read.Host
	TopicVitals  Topic = "vitals"  // the resource usage of the host Read.Host
	TopicSense   Topic = "sense"   // the reading of a sense; Read.Name is the sense and Read.Host the host
	TopicApps    Topic = "apps"    // which apps exist; Read.App can narrow this to one app
	TopicWanted  Topic = "wanted"  // the desired number of copies of the app Read.App
	TopicReady   Topic = "ready"   // the number of ready copies of the app Read.App
	TopicRollout Topic = "rollout" // the rollout state of the app Read.App
	TopicCPU     Topic = "cpu"     // CPU usage per copy, in cores; Read.App is the app
	TopicMemory  Topic = "memory"  // memory usage per copy; Read.App is the app
	TopicMetric  Topic = "metric"  // the Prometheus metric Read.Name of the app Read.App
	TopicRate    Topic = "rate"    // the increase per second of the counter Read.Name of the app Read.App

	TopicRequests Topic = "requests" // the rate of requests through the ingress to the app Read.App
	TopicLatency  Topic = "latency"  // the response time percentiles of the app Read.App
)

// Read identifies a piece of mesh state that a [Live] callback has used, such as one metric of an app. The callback is rerun
// when that state changes. An empty host, app or label name matches all. Topics that measure an app, such as TopicCPU,
// require App to be set.
type Read struct {
	Topic Topic    `json:"topic"`
	Host  string   `json:"host,omitempty"`
	App   string   `json:"app,omitempty"`
	Name  string   `json:"name,omitempty"`
	Every Duration `json:"every,omitempty"` // for TopicTime: the time is rounded down to a multiple of this interval
}

// Measured reports whether the value is collected on demand. Hosts measure such a value only while some [Live] callback
// depends on it.
func (r Read) Measured() bool {
	return r.Topic == TopicSense || r.Topic == TopicCPU || r.Topic == TopicMemory || r.Topic == TopicMetric || r.Topic == TopicRate || r.OfIngress()
}

// OfIngress reports whether the ingress hosts measure the value. Such a value exists even if the app has no ready copy.
func (r Read) OfIngress() bool { return r.Topic == TopicRequests || r.Topic == TopicLatency }

// String names the value, as in "metric jobs_waiting of app queue".
func (r Read) String() string {
	text := string(r.Topic)
	if r.Name != "" {
		text += " " + r.Name
	}
	switch {
	case r.App != "":
		text += " of app " + r.App
	case r.Host != "":
		text += " of host " + r.Host
	case r.Every != 0:
		text += " every " + r.Every.String()
	}
	return text
}

// CheckReads validates a list for Output.Reads: the pieces of mesh state that an output depends on.
func CheckReads(reads []Read) error { return Output{Reads: reads}.validate() }

func (r Read) checkTopicAndSelectors(f field) {
	f.at("topic").checkOneOf(string(r.Topic), "time", "hosts", "state", "label", "vitals", "sense",
		"apps", "wanted", "ready", "rollout", "cpu", "memory", "metric", "rate", "requests", "latency")
	if r.Host != "" {
		f.at("host").failIf(syntax.CheckName(r.Host))
	}
	if r.App != "" || r.Measured() && r.Topic != TopicSense {
		f.at("app").failIf(syntax.CheckName(r.App))
	}

	switch name := f.at("name"); {
	case r.Topic == TopicSense:
		name.failIf(syntax.CheckName(r.Name))
	case (r.Topic == TopicMetric || r.Topic == TopicRate) && (len(r.Name) > syntax.MaxText || !metricForm().MatchString(r.Name)):
		name.fail("%s is not the name of a metric; select labels with Where", syntax.Quote(r.Name))
	case r.Topic != TopicMetric && r.Topic != TopicRate && r.Name != "" && !labelForm().MatchString(r.Name):
		name.fail("%s is not the name of a label", syntax.Quote(r.Name))
	}
	if r.Topic == TopicTime && (r.Every < Second || r.Every%Second != 0) {
		f.at("every").fail("%s is not a whole number of seconds, from 1s", r.Every)
	}
}
