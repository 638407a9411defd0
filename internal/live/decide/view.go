// Package decide holds the decision logic for live programs. A live program is user code, such as an autoscaler, that the
// leader reruns to generate app specs from the cluster's state. This package builds the program's input, and applies safety
// limits to its output. It only proposes commands, and has no clock and no I/O. Package internal/live runs the programs.
package decide

import (
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/planner"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

// SamplesByQuery maps each metric query of a user's program to the samples that the hosts have collected for it.
type SamplesByQuery map[intent.Read][]intent.Sample

// MeshViewInputs holds the cluster data from which the input of a user's program is built.
type MeshViewInputs struct {
	State  *state.State
	Obs    state.Observations
	Now    time.Time
	Vitals func(host string) *intent.Vitals // returns nil if the host's vitals are stale
	Rights topology.Rights                  // the program's access rights; the view omits apps outside of them
}

// BuildMeshView builds the snapshot of hosts and apps that a user's program gets as its input. Metric samples are added separately,
// by SamplesByQuery.AddTo.
func BuildMeshView(src MeshViewInputs) intent.ViewData {
	view := intent.ViewData{
		Time: src.Now.UTC().Truncate(time.Second), Hosts: make(map[string]intent.HostData, src.State.NumHosts()),
		Apps: map[string]intent.AppData{},
	}
	for h := range src.State.EachHost() {
		switch o := src.Obs.Hosts[h.Name]; {
		case o.Joining && !o.Reported: // omit a joining host, whose labels are not known yet
		case !planner.IsHostUp(o):
			view.Hosts[h.Name] = intent.HostData{State: intent.HostLost, Labels: lastReportedLabels(h, o)}
		case h.Drain == topology.DrainNone:
			view.Hosts[h.Name] = intent.HostData{State: intent.HostUp, Labels: o.Labels, Vitals: src.Vitals(h.Name)}
		default:
			view.Hosts[h.Name] = intent.HostData{State: intent.HostState(h.Drain), Labels: o.Labels, Vitals: src.Vitals(h.Name)}
		}
	}
	for _, st := range planner.Status(src.State, src.Obs) {
		if src.Rights.Covers(st.App) {
			view.Apps[st.App] = intent.AppData{Wanted: st.Want, Ready: st.Ready, Rollout: string(st.State)}
		}
	}
	return view
}

// AddTo adds the samples to a program's input. It skips readings from lost hosts. For an app without a ready copy, it
// adds only the metrics that the ingress measures.
func (q SamplesByQuery) AddTo(view *intent.ViewData) {
	view.Senses = map[string][]intent.Sample{}
	for r, samples := range q { // order does not matter: queries for the same metric share their samples
		addSamplesToView(view, r, samples)
	}
	for name, samples := range view.Senses { // remove duplicates, which occur if a value is read for one host and for all hosts
		slices.SortFunc(samples, compareByHost)
		view.Senses[name] = slices.CompactFunc(samples, func(a, b intent.Sample) bool { return compareByHost(a, b) == 0 })
	}
}

// DescribeMissingInput returns the status message for a program that is waiting for an input value. The reason is appended if it is
// not empty.
func DescribeMissingInput(query intent.Read, reason string) string {
	return OneLine(strings.TrimSuffix("it waits for the "+query.String()+": "+reason, ": "))
}

// UnknownAppMessage detects a query that can never be answered, because it names an unknown app. An app is unknown if it is neither
// in the cluster nor in the recorded output. The result is a message for the user, or "" if the query is fine.
func (run ProgramRun) UnknownAppMessage(query intent.Read) string {
	if _, exists := run.View.Apps[query.App]; exists || query.App == "" || slices.Contains(state.KeysOf(run.Output.Intents), query.App) {
		return ""
	}
	return "there is no app " + query.App + "; declare the app before this read, or ask Exists() first"
}

func compareByHost(a, b intent.Sample) int {
	return strings.Compare(a.Labels["host"], b.Labels["host"])
}

func addSamplesToView(view *intent.ViewData, r intent.Read, samples []intent.Sample) {
	if r.Topic == intent.TopicSense {
		for _, s := range samples {
			if h, ok := view.Hosts[s.Labels["host"]]; ok && h.State != intent.HostLost {
				view.Senses[r.Name] = append(view.Senses[r.Name], s)
			}
		}
		return
	}
	app, ok := view.Apps[r.App]
	if !ok || app.Ready == 0 && !r.OfIngress() {
		return
	}
	if app.Metrics == nil {
		app.Metrics = map[string][]intent.Sample{}
	}
	switch {
	case len(samples) == 0:
	case r.Topic == intent.TopicCPU:
		app.CPU = samples
	case r.Topic == intent.TopicMemory:
		app.Memory = samples
	case r.Topic == intent.TopicRequests:
		app.Requests = samples
	case r.Topic == intent.TopicLatency:
		app.Latency = samples
	case r.Topic == intent.TopicRate || app.Metrics[r.Name] == nil:
		app.Metrics[r.Name] = samples
	}
	view.Apps[r.App] = app
}

// AverageCPUOverReadyCopies divides the total CPU load of each app evenly among its ready copies. A preview that simulates another number of
// copies needs this, because more copies do not create more load.
func AverageCPUOverReadyCopies(view intent.ViewData) {
	for name, app := range view.Apps {
		if len(app.CPU) == 0 || len(app.CPU) == app.Ready {
			continue
		}
		var total float64
		for _, s := range app.CPU {
			total += s.Value
		}
		app.CPU = slices.Repeat([]intent.Sample{{Value: math.Round(100*total/float64(app.Ready)) / 100}}, app.Ready)
		view.Apps[name] = app
	}
}

// Restrict reduces a snapshot of the cluster to the values that the given queries ask for. A user's program depends only on
// the values that it queried, so it needs to run again only when this result changes.
func Restrict(view intent.ViewData, queries []intent.Read) intent.ViewData {
	out := intent.ViewData{Hosts: map[string]intent.HostData{}, Apps: map[string]intent.AppData{}, Senses: map[string][]intent.Sample{}}
	var every time.Duration
	read := map[intent.Read]bool{}
	for _, r := range queries {
		read[r] = true
	}

	for _, r := range queries {
		switch r.Topic {
		case intent.TopicTime:
			for step := r.Every.Std(); step > 0; { // Euclid's algorithm: the greatest common divisor of all requested intervals
				every, step = step, every%step
			}
			out.Time = view.Time.Truncate(every)
		case intent.TopicHosts, intent.TopicState, intent.TopicLabel, intent.TopicVitals:
			for name, h := range selectByName(view.Hosts, r.Host) {
				out.Hosts[name] = withQueriedHostField(out.Hosts[name], h, r)
			}
		case intent.TopicSense:
			out.Senses[r.Name] = slices.DeleteFunc(slices.Clone(view.Senses[r.Name]), func(s intent.Sample) bool {
				return !read[intent.Read{Topic: r.Topic, Name: r.Name}] && !read[intent.Read{Topic: r.Topic, Name: r.Name, Host: s.Labels["host"]}]
			})
		default:
			for name, a := range selectByName(view.Apps, r.App) {
				out.Apps[name] = withQueriedAppField(out.Apps[name], a, r, read)
			}
		}
	}
	return out
}

// selectByName returns a map with only the named entry, or the whole map if name is empty.
func selectByName[V any](all map[string]V, name string) map[string]V {
	if name == "" {
		return all
	}
	if v, ok := all[name]; ok {
		return map[string]V{name: v}
	}
	return nil
}

func withQueriedHostField(dst, src intent.HostData, query intent.Read) intent.HostData {
	if query.Topic == intent.TopicState || src.State == intent.HostLost {
		dst.State = src.State
	}
	if query.Topic == intent.TopicVitals {
		dst.Vitals = src.Vitals
	}
	kept := src.State == intent.HostLost && src.Labels != nil // a lost host with known labels needs a non-nil map, because nil means unknown
	if labels := selectByName(src.Labels, query.Name); query.Topic == intent.TopicLabel && (len(labels) > 0 || kept) {
		if dst.Labels == nil {
			dst.Labels = map[string]string{}
		}
		maps.Copy(dst.Labels, labels)
	}
	return dst
}

func withQueriedAppField(dst, src intent.AppData, query intent.Read, allQueries map[intent.Read]bool) intent.AppData {
	switch query.Topic {
	case intent.TopicWanted:
		dst.Wanted = src.Wanted
	case intent.TopicReady:
		dst.Ready = src.Ready
	case intent.TopicRollout:
		dst.Rollout = src.Rollout
	case intent.TopicCPU:
		dst.CPU = src.CPU
	case intent.TopicMemory:
		dst.Memory = src.Memory
	case intent.TopicRequests:
		dst.Requests = src.Requests
	case intent.TopicLatency:
		dst.Latency = src.Latency
	case intent.TopicMetric, intent.TopicRate:
		samples := slices.Clone(src.Metrics[query.Name])
		for i := range samples {
			if !allQueries[intent.Read{Topic: intent.TopicMetric, App: query.App, Name: query.Name}] {
				samples[i].Value = 0
			}
			if !allQueries[intent.Read{Topic: intent.TopicRate, App: query.App, Name: query.Name}] {
				samples[i].Rate = nil
			}
		}
		if dst.Metrics == nil {
			dst.Metrics = map[string][]intent.Sample{}
		}
		dst.Metrics[query.Name] = samples
	default:
	}
	return dst
}
