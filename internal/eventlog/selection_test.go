package eventlog

import (
	"encoding/json"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/internal/eventlog/subjects"
)

// draftsAbout returns an event of each kind with name in its subject, and as its app if its data has one.
func draftsAbout(t *testing.T, name string) (drafts []Draft) {
	t.Helper()
	for _, k := range events.Catalogue() {
		data := k.New()
		if err := json.Unmarshal([]byte(`{"app":"`+name+`"}`), data); err != nil {
			t.Fatal(err)
		}
		drafts = append(drafts, New(strings.ReplaceAll(k.Subject, "*", name), data))
	}
	return drafts
}

// appByParsing defines the app of an event without regard to cost.
func appByParsing(e events.Event) string {
	if parts := strings.Split(e.Subject, "/"); slices.Contains([]string{"app", "rollout", "intent"}, parts[0]) {
		return parts[1]
	}
	var data struct{ App string }
	json.Unmarshal(e.Data, &data)
	return data.App
}

func TestSelectionByBytesAgreesWithSelectionByParsing(t *testing.T) {
	r := open(t, t.TempDir())
	for _, name := range []string{"web", "web2", "we"} {
		for _, d := range draftsAbout(t, name) {
			mustAppend(t, r, d)
		}
	}
	mustAppend(t, r, New(ReflexSubject("web", "h1"), events.ReflexCleared{}))
	mustAppend(t, r, New(HostSubject("h1"), events.HostFailed{Reason: `"subject":"app/web/0","app":"web"`}))
	stored := all(t, r, 0)

	for _, pattern := range []string{">", "app.web.>", "*.web.*", "host.*.failed", "reflex.>", "*.*.*.exited"} {
		for _, apps := range [][]string{nil, {"web"}, {"we", "web2"}, {"none"}} {
			filter, err := subjects.CompileFilter(pattern)
			if err != nil {
				t.Fatal(err)
			}
			selection := Selection{filter, subjects.NewApps(apps)}

			var want, got []events.Event
			for _, e := range stored {
				selected := subjects.MatchTokens(strings.Split(pattern, "."), strings.Split(subjects.RelativeSubject(e), ".")) &&
					(apps == nil || slices.Contains(apps, appByParsing(e)))
				if selected {
					want = append(want, e)
				}
				fromAPI, _ := e.MarshalJSON()
				escaped := strings.Replace(string(fromAPI), `"subject":"`+e.Subject, `"subject":"`+strings.ReplaceAll(e.Subject, "/", `\/`), 1)
				for _, form := range []string{string(appendJSON(&e, nil)), string(fromAPI), " " + string(fromAPI), escaped} {
					if selection.MayMatch([]byte(form)) != selected {
						t.Errorf("%s %v: want %t for %s", pattern, apps, selected, form)
					}
				}
			}
			if err := r.ReadSelected(0, selection, func(e events.Event) bool { got = append(got, e); return true }); err != nil || !reflect.DeepEqual(got, want) {
				t.Errorf("%s %v: read %d events, want %d: %v", pattern, apps, len(got), len(want), err)
			}
		}
	}
}

func TestEventsThatAreNotSelectedAreNotParsed(t *testing.T) {
	const records = 1000
	r := open(t, t.TempDir())
	for n := range records / 2 {
		mustAppend(t, r, started(n))
		mustAppend(t, r, New(ReflexSubject("rule", "h1"), events.ReflexCleared{App: "web"}))
	}
	failures, _ := subjects.CompileFilter("host.*.failed")
	for _, selection := range []Selection{{Filter: failures}, {Apps: subjects.Apps{"db": true}}} {
		allocs := testing.AllocsPerRun(3, func() {
			if err := r.ReadSelected(0, selection, func(events.Event) bool { return true }); err != nil {
				t.Error(err)
			}
		})
		if allocs > records/5 {
			t.Errorf("%v: %v allocations for %d records", selection, allocs, records)
		}
	}
}
