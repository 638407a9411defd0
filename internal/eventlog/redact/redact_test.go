package redact

import (
	"encoding/json"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/events"
)

func redacted(kind, subject, data string) string {
	return string(Data(events.Event{Source: "/hosts/h1", Type: events.TypePrefix + kind, Subject: subject, Data: json.RawMessage(data)}))
}

// Whoever adds a field that can hold text has to decide who gets it.
func TestEachTextFieldSaysWhatIsShown(t *testing.T) {
	text, list, facts := reflect.TypeFor[string](), reflect.TypeFor[[]string](), reflect.TypeFor[map[string]json.RawMessage]()
	fits := map[Show][]reflect.Type{
		ShowLogin: {text, list}, ShowSentence: {text}, ShowVerb: {text}, ShowOutcome: {text}, ShowNumbers: {facts},
		ShowAll: {text, list, reflect.TypeFor[map[string]int](), reflect.TypeFor[[]events.ReflexEmit]()},
	}
	for _, kind := range events.Catalogue() {
		for field := range reflect.TypeOf(kind.New()).Elem().Fields() {
			if show := Show(field.Tag.Get("show")); CanHoldText(field.Type) && !slices.Contains(fits[show], field.Type) {
				t.Errorf(`%s: %s of type %s has show:%q; write show:"login" if it can quote a command, a URL, a path, output or an error`,
					kind.Type, field.Name, field.Type, show)
			}
		}
	}
	for field := range reflect.TypeFor[events.ReflexEmit]().Fields() {
		if CanHoldText(field.Type) && Show(field.Tag.Get("show")) != ShowAll {
			t.Errorf("ReflexEmit.%s is shown with the list that holds it, so it must be fit for all", field.Name)
		}
	}
}

// Each kind of event loses the text of all fields that are not for all, and keeps the others.
func TestOnlyFieldsForAllKeepTheirText(t *testing.T) {
	for _, kind := range events.Catalogue() {
		for field := range reflect.TypeOf(kind.New()).Elem().Fields() {
			value := map[string]string{
				"string": `"s3cret"`, "[]string": `["s3cret"]`, "map[string]json.RawMessage": `{"a":"s3cret","b":["s3cret"]}`,
			}[field.Type.String()]
			if value == "" {
				continue
			}
			key, _, _ := strings.Cut(field.Tag.Get("json"), ",")
			got := redacted(kind.Type, kind.Subject, `{"`+key+`":`+value+`}`)
			if strings.Contains(got, "s3cret") != (Show(field.Tag.Get("show")) == ShowAll) {
				t.Errorf("%s with %s: %s", kind.Type, key, got)
			}
		}
	}
}

func TestFactsAndASentenceRemain(t *testing.T) {
	for _, c := range []struct{ kind, subject, data, want string }{
		{"app.exited", "app/web/0", `{"pid":7,"code":3,"ran_ms":5}`, `{"pid":7,"code":3,"ran_ms":5}`},
		{"app.exec", "app/web/0", `{"command":"psql postgres://u:s3cret@db","by":"ann"}`, `{"command":"(needs a login)","by":"ann"}`},
		{
			"app.needs_human", "app/web/0", `{"reason":"its last line: s3cret","restarts":5}`,
			`{"reason":"web/0 on h1 needs a person; the details need a login","restarts":5}`,
		},
		{
			"app.stopped", "app/job/0", `{"reason":"its run has failed: s3cret","run_ended":true,"run_failed":true}`,
			`{"reason":"The run of job/0 has failed; the details need a login","killed":false,"run_ended":true,"run_failed":true}`,
		},
		{
			"reflex.suppressed", "reflex/hot/h1",
			`{"rule":"hot","facts":{"a":0.5,"b":true,"c":"s3cret"},"action":"webhook(\"https://x/s3cret\")","reason":"Post https://x/s3cret"}`,
			`{"rule":"hot","facts":{"a":0.5,"b":true,"c":"(needs a login)"},"action":"webhook(…)",` +
				`"reason":"Reflex hot could not run webhook(…) on h1; the details need a login"}`,
		},
		{
			"reflex.fired", "reflex/hot/h1", `{"rule":"hot","action":"restart()","result":"ok","output":"s3cret"}`,
			`{"rule":"hot","facts":null,"action":"restart()","result":"ok","output":"(needs a login)","sensed_to_acted_us":0}`,
		},
		{"app.ready", "app/web/0", `{"version":"v","after_ms":1,"of_a_later_release":"s3cret"}`, `{"version":"v","after_ms":1}`},
		{"app.of_a_later_release", "app/web/0", `{"text":"s3cret"}`, `{}`},
		{"app.exec", "app/web/0", `"s3cret"`, `{}`},
		{"app.exec", "app/web/0", `{"omitted_bytes":30000}`, `{"omitted_bytes":30000}`},
	} {
		if got := redacted(c.kind, c.subject, c.data); got != c.want {
			t.Errorf("%s %s:\n got %s\nwant %s", c.kind, c.data, got, c.want)
		}
	}
}
