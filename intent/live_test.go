package intent

import (
	"bytes"
	"encoding/json"
	"errors"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"
)

func sleeping(name string, count int) App {
	return App{Name: name, Count: &count, Run: Run{Command: []string{"sleep", "9"}}}
}

func someView() ViewData {
	sample := func(host, tenant string, value float64, rate *float64) Sample {
		return Sample{Labels: map[string]string{"host": host, "tenant": tenant}, Value: value, Rate: rate}
	}
	return ViewData{
		Time: time.Date(2030, 1, 2, 3, 4, 5, 0, time.UTC),
		Hosts: map[string]HostData{
			"h1": {Labels: map[string]string{"gpu": "a"}, Vitals: &Vitals{CPU: 0.5}}, "h2": {State: HostDraining}, "h3": {State: HostLost},
		},
		Apps: map[string]AppData{"queue": {
			Wanted: 3, Ready: 2, Rollout: "degraded", CPU: []Sample{{Value: 0.25}, {Value: 0.75}},
			Metrics:  map[string][]Sample{"jobs": {sample("h1", "b", 900, new(2.5)), sample("h2", "a", 12, nil), sample("h2", "b", 0, new(1.0))}},
			Requests: []Sample{{Labels: map[string]string{"code": "2xx"}, Value: 9}, {Labels: map[string]string{"code": "5xx"}, Value: 1}},
			Latency:  []Sample{{Labels: map[string]string{"percentile": "50"}, Value: 0.01}, {Labels: map[string]string{"percentile": "95"}, Value: 0.2}},
		}},
		Senses: map[string][]Sample{"heat": {sample("h1", "", 40, nil), {Labels: map[string]string{"host": "h2"}, Text: "cold"}}},
	}
}

func TestLiveProgramInputReturnsValuesAndRecordsWhatWasRead(t *testing.T) {
	queue := func(v View) AppView { return v.App("queue") }
	jobs := Read{Topic: TopicMetric, App: "queue", Name: "jobs"}
	for _, c := range []struct {
		get  func(View) any
		want any // nil: missing
		read Read
	}{
		{func(v View) any { return v.Time(time.Hour).Format(time.TimeOnly) }, "03:00:00", Read{Topic: TopicTime, Every: Hour}},
		{func(v View) any { return len(v.Hosts()) }, 2, Read{Topic: TopicHosts}},
		{func(v View) any { return v.LostHosts()[0].Name }, "h3", Read{Topic: TopicHosts}},
		{func(v View) any { return v.Hosts()[0].Label("gpu") }, "a", Read{Topic: TopicLabel, Name: "gpu"}},
		{func(v View) any { return v.Host("h2").Label("gpu") }, "", Read{Topic: TopicLabel, Host: "h2", Name: "gpu"}},
		{func(v View) any { return v.Host("h3").Label("gpu") }, nil, Read{Topic: TopicLabel, Host: "h3", Name: "gpu"}},
		{func(v View) any { return v.Host("h1").State() }, HostUp, Read{Topic: TopicState, Host: "h1"}},
		{func(v View) any { return v.Host("h9").State() }, nil, Read{Topic: TopicState, Host: "h9"}},
		{func(v View) any { return v.Host("h9").Exists() }, false, Read{Topic: TopicHosts, Host: "h9"}},
		{func(v View) any { return v.Hosts()[0].Vitals().CPU }, 0.5, Read{Topic: TopicVitals}},
		{func(v View) any { return v.Hosts()[1].Vitals().CPU }, nil, Read{Topic: TopicVitals}},
		{func(v View) any { return v.Sense("heat").Avg() }, 40.0, Read{Topic: TopicSense, Name: "heat"}},
		{func(v View) any { return v.Host("h2").Sense("heat").Samples()[0].Text }, "cold", Read{Topic: TopicSense, Host: "h2", Name: "heat"}},
		{func(v View) any { return v.Host("h2").Sense("heat").Sum() }, nil, Read{Topic: TopicSense, Host: "h2", Name: "heat"}},
		{func(v View) any { return v.Apps()[0].Ready() }, 2, Read{Topic: TopicReady}},
		{func(v View) any { return queue(v).Wanted() }, 3, Read{Topic: TopicWanted, App: "queue"}},
		{func(v View) any { return v.App("none").Ready() }, nil, Read{Topic: TopicReady, App: "none"}},
		{func(v View) any { return queue(v).Rollout() }, "degraded", Read{Topic: TopicRollout, App: "queue"}},
		{func(v View) any { return queue(v).CPU().Max() }, 0.75, Read{Topic: TopicCPU, App: "queue"}},
		{func(v View) any { return queue(v).Memory().Sum() }, nil, Read{Topic: TopicMemory, App: "queue"}},
		{func(v View) any { return queue(v).Memory().Known() }, false, Read{Topic: TopicMemory, App: "queue"}},
		{func(v View) any { return queue(v).Metric("jobs").Sum() }, 912.0, jobs},
		{func(v View) any { return queue(v).Metric("jobs").Where("tenant", "b").Min() }, 0.0, jobs},
		{func(v View) any { return queue(v).Metric("jobs").Where("tenant", "c").Sum() }, nil, jobs},
		{func(v View) any { return queue(v).Metric("jobs").Labels("tenant") }, []string{"a", "b"}, jobs},
		{func(v View) any { return queue(v).Rate("jobs").Sum() }, 3.5, Read{Topic: TopicRate, App: "queue", Name: "jobs"}},
		{func(v View) any { return queue(v).Requests().Sum() }, 10.0, Read{Topic: TopicRequests, App: "queue"}},
		{func(v View) any { return v.App("none").Requests().Sum() }, nil, Read{Topic: TopicRequests, App: "none"}},
		{func(v View) any { return queue(v).Latency(P95).Max() }, 0.2, Read{Topic: TopicLatency, App: "queue"}},
	} {
		var got any
		out, err := Eval(func(_ *Mesh, now View) { got = c.get(now) }, someView())
		if errors.Is(err, ErrMissing) != (c.want == nil) || c.want != nil && (err != nil || !reflect.DeepEqual(got, c.want)) || !slices.Contains(out.Reads, c.read) {
			t.Errorf("%s: got %v, %v, reads %v; want %v", c.read, got, err, out.Reads, c.want)
		}
	}
}

func TestLiveProgramDeclaresNothingAfterReadingAMissingMetric(t *testing.T) {
	out, err := Eval(func(m *Mesh, now View) {
		m.App(sleeping("before", 1))
		n := int(now.App("none").Metric("jobs").Sum())
		m.App(App{Name: "after", Count: new(n - 1), Run: Run{Image: "worker:1"}})
		m.App(sleeping("last", int(now.App("other").CPU().Sum())/n))
	}, ViewData{})
	if !errors.Is(err, ErrMissing) || !strings.Contains(err.Error(), "metric jobs of app none") {
		t.Errorf("got %v", err)
	}
	if len(out.Apps) != 1 || out.Apps[0].Name != "before" || len(out.Reads) != 2 || len(out.Pins) != 1 || out.Pins[0].Image != "worker:1" {
		t.Errorf("got %+v", out)
	}
}

func TestEvalPropagatesAPanicCausedByABugInTheProgram(t *testing.T) {
	defer func() {
		if recover() == nil {
			t.Error("no panic")
		}
	}()
	_, _ = Eval(func(*Mesh, View) { panic("bug") }, ViewData{})
}

func TestOutputOfALiveProgramCanBeParsedBack(t *testing.T) {
	view, _ := json.Marshal(someView())
	var printed bytes.Buffer
	err := runLiveProgram(func(m *Mesh, now View) {
		m.Limits(LiveLimits{LowerAfter: Minute})
		m.App(sleeping("fixed", 1))
		m.App(sleeping("worker", int(now.App("queue").Metric("jobs").Sum()/100)))
		m.App(sleeping("web", int(now.App("queue").CPU().Avg()*4)))
	}, bytes.NewReader(append([]byte("\uFEFF"), view...)), &printed)
	out, parseErr := ParseOutput(printed.Bytes())
	because := map[string]string{"worker": "jobs was 912", "web": "the mean of cpu of queue was 0.5"}
	if err != nil || parseErr != nil || out.Apps[1].Copies() != 9 || !reflect.DeepEqual(out.Because, because) || out.Limits.LowerAfter != Minute {
		t.Errorf("got %+v, %v, %v", out, err, parseErr)
	}
}

func TestLiveProgramErrorNamesItsSourceLine(t *testing.T) {
	err := runLiveProgram(func(m *Mesh, _ View) { m.App(sleeping("web", -1)) }, strings.NewReader("{}"), new(bytes.Buffer))
	if err == nil || !strings.HasPrefix(err.Error(), "live_test.go:") {
		t.Errorf("got %v", err)
	}
	if err := runLiveProgram(nil, strings.NewReader(""), nil); err == nil || !strings.Contains(err.Error(), "apply --live") {
		t.Errorf("without a view: %v", err)
	}
}

func TestMalformedLiveProgramOutputIsRefused(t *testing.T) {
	for text, want := range map[string]string{
		"garbage":                            "invalid character",
		`{"reads":[{"topic":"weather"}]}`:    "reads[0].topic",
		`{"reads":[{"topic":"cpu"}]}`:        "reads[0].app",
		`{"reads":[{"topic":"time"}]}`:       "reads[0].every",
		`{"missing":[{"topic":"sense"}]}`:    "missing[0].name",
		`{"pins":[{"command":["x"]}]}`:       "an image or an artifact",
		`{"limits":{"max_removed":101}}`:     "limits.max_removed",
		`{"limits":{"lower_after":"100ms"}}`: "limits.lower_after",

		`{"reads":[{"topic":"metric","app":"a","name":"x{y=1}"}]}`:                              "Where",
		`{"apps":[{"name":"a","once":true,"ttl_after_finished":"1h","run":{"command":["x"]}}]}`: "again and again",
	} {
		if _, err := ParseOutput([]byte(text)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", text, err, want)
		}
	}
	if out, err := ParseOutput([]byte(`{}`)); err != nil || len(out.Reads) == 0 {
		t.Errorf("an output without reads: %+v, %v", out, err)
	}
}

func FuzzParseOutput(f *testing.F) {
	f.Add(`{"apps":[{"name":"a","run":{"command":["x"]}}],"reads":[{"topic":"time","every":"1m"}],"pins":[{"image":"a:1"}],"because":{"a":"b"}}`)
	f.Fuzz(func(t *testing.T, text string) {
		_, _ = ParseView([]byte(text))
		out, err := ParseOutput([]byte(text))
		if err != nil {
			return
		}
		again, _ := json.Marshal(out)
		if _, err := ParseOutput(again); err != nil && len(again) <= MaxIntents {
			t.Errorf("%s: %v", again, err)
		}
	})
}
