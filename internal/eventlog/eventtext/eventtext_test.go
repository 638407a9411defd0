package eventtext

import (
	"encoding/json"
	"reflect"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/events"
)

func TestEveryEventTextUsesOnlyItsOwnFields(t *testing.T) {
	for _, kind := range events.Catalogue() {
		data := map[string]string{}
		for field := range reflect.TypeOf(kind.New()).Elem().Fields() {
			name, _, _ := strings.Cut(field.Tag.Get("json"), ",")
			data[name] = "x"
		}
		e := events.Event{Source: "/hosts/h1", Type: events.TypePrefix + kind.Type, Subject: "area/name"}
		e.Data, _ = json.Marshal(data)
		if text := Of(e).Sentence; phrases[kind.Type] == "" || strings.Contains(text, "?") {
			t.Errorf("%s: %s", kind.Type, text)
		}
	}
}

// The leader emits the end of a job's run, so its host is not where the job ran.
func TestEndOfAJobRunNamesNoHost(t *testing.T) {
	e := events.Event{Source: "/hosts/leader", Type: events.TypePrefix + "app.stopped", Subject: "app/backup/0"}
	e.Data, _ = json.Marshal(events.AppStopped{Reason: "its run is done: exit 0 after 4ms"})
	if text := Of(e); text.Sentence != "backup/0: its run is done: exit 0 after 4ms" || len(text.Hosts) > 0 {
		t.Errorf("%+v", text)
	}
}

func TestEventTextStatesItsReasonOrErrorExactlyOnce(t *testing.T) {
	for _, kind := range events.Catalogue() {
		for _, field := range []string{"reason", "error"} {
			e := events.Event{Source: "/hosts/h1", Type: events.TypePrefix + kind.Type, Subject: "area/name"}
			e.Data, _ = json.Marshal(map[string]string{field: "the cause"})
			if text := Of(e).Sentence; strings.Count(text, "the cause") != 1 {
				t.Errorf("%s: %s", kind.Type, text)
			}
		}
	}
}

func TestRuleThatHasChosenNoActionNamesNone(t *testing.T) {
	e := events.Event{Source: "/hosts/h1", Type: events.TypePrefix + "reflex.suppressed", Subject: "reflex/fix/h1"}
	e.Data, _ = json.Marshal(events.ReflexSuppressed{Rule: "fix", Reason: "app.memory is not known"})
	if got := Of(e).Sentence; got != "Reflex fix could not act on "+e.Host()+": app.memory is not known" {
		t.Error(got)
	}
}
