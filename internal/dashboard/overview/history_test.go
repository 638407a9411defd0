package overview

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/internal/eventlog/eventtext"
	"github.com/ganglion-mesh/ganglion/internal/lib/phrase"
)

func event(ago time.Duration, host, kind, subject, data string) events.Event {
	return events.Event{
		ID: fmt.Sprint(ago, kind, subject), Source: "/hosts/" + host, Type: events.TypePrefix + kind, Subject: subject,
		Time: now.Add(-ago), Data: json.RawMessage(data),
	}
}

func TestEventHistoryIsSortedDeduplicatedAndFilteredByAppOrHost(t *testing.T) {
	h := NewHistory()
	moved := event(2*time.Second, "h1", "app.moved", "app/web/1", `{"from":"h2","to":"h3","reason":"h2 is lost"}`)
	for _, e := range []events.Event{
		event(time.Second, "h3", "app.exited", "app/web/1", `{"code":0,"ran_ms":61500}`),
		event(3*time.Second, "h1", "host.failed", "host/h2", `{"reason":"gossip"}`),
		moved, moved,
		event(0, "h1", "app.invented", "app/db/0", `null`),
	} {
		h.Add(e)
	}
	for filter, want := range map[[2]string]string{
		{"", ""}:   "db/0: app.invented. web/1 on h3 exited with code 0 after 1m1s. web/1 moved from h2 to h3: h2 is lost. Host h2 is lost: gossip.",
		{"db", ""}: "db/0: app.invented.",
		{"", "h2"}: "web/1 moved from h2 to h3: h2 is lost. Host h2 is lost: gossip.",
		{"", "h1"}: "", // the leader only recorded them
		{"we", ""}: "",
	} {
		var got []string
		for _, l := range h.sortedEventLines().Last(10, filter[0], filter[1]) {
			got = append(got, l.Text)
		}
		if strings.Join(got, " ") != want {
			t.Errorf("%v: %q", filter, got)
		}
	}
}

func TestNoticeOfARestartNamesTheRuleThatCausedIt(t *testing.T) {
	in := wellMesh(3, 1)
	in.History.Add(event(11*time.Second, "h1", "app.stopped", "app/a0/0", `{"reason":"restarted by reflex a0/stuck (act 1)"}`))
	in.History.Add(event(10*time.Second, "h1", "app.restarted", "app/a0/0", `{}`))
	if got := words(Build(in, now)); !strings.Contains(got, "a0/0 was stopped on h1: restarted by reflex a0/stuck (act 1).") {
		t.Error(got)
	}
}

func TestRestartCountsAndHostLoadAreTracked(t *testing.T) {
	in := wellMesh(3, 1)
	for _, ago := range []time.Duration{2 * time.Hour, 30 * time.Minute, 20 * time.Second, 10 * time.Second} {
		in.History.Add(event(ago, "h1", "app.exited", "app/a0/0", `{"signal":"SIGKILL","ran_ms":5}`))
		in.History.Add(event(ago, "h1", "app.restarted", "app/a0/0", `{}`))
	}
	for _, ago := range []time.Duration{61 * time.Minute, 3 * time.Minute, 2 * time.Minute} {
		in.History.Add(event(ago, "h1", "host.vitals", "host/h1", fmt.Sprintf(`{"cpu":%g}`, ago.Minutes()/100)))
	}
	o := Build(in, now)
	if got := words(o); !strings.Contains(got,
		"notice: a0/0 exited and was restarted, 2 times in the last 5 minutes. a0/0 on h1 was killed by SIGKILL after 5ms.") {
		t.Error(got)
	}
	want := make([]int, 60)
	want[29], want[59] = 1, 2
	if got := o.Apps[0].Copies[0].Restarts; !slices.Equal(got, want) || !slices.Equal(o.Hosts[0].CPU.Hour, []int{3, 2, Unknown, Unknown}) {
		t.Errorf("restarts %v, CPU %v", got, o.Hosts[0].CPU.Hour)
	}
	in.History.Add(event(0, "h2", "app.started", "app/a0/0", `{}`))
	if o := Build(in, now); len(o.Troubles) > 0 {
		t.Errorf("after a new start: %s", words(o))
	}
	if in.History.Forget(now.Add(Past)); len(in.History.restarts)+len(in.History.vitals)+len(in.History.exits) > 0 {
		t.Errorf("an hour later: %+v", in.History)
	}
}

func TestAFloodOfEventsIsBounded(t *testing.T) {
	h := NewHistory()
	for i := 10 * MaxStory; i > 0; i-- {
		h.Add(event(time.Duration(i), "h1", "app.restarted", "app/web/0", `{}`))
	}
	if story := h.sortedEventLines(); len(story) != MaxStory || len(h.seen) != MaxStory ||
		len(h.restarts["web/0"]) != maxRestarts || story[MaxStory-1].Time != now.Add(-1) {
		t.Errorf("%d lines, %d ids, %d restarts", len(story), len(h.seen), len(h.restarts["web/0"]))
	}
}

func FuzzLine(f *testing.F) {
	f.Add("app.exited", "app/web/0", `{"reason":"\u001b[31m\u001b]0;x\u0007\u009b\u202e${it}","ran_ms":1e99,"apps":[1,{}]}`)
	f.Add("host.vitals", "", `{"cpu":-1e9}`)
	f.Fuzz(func(t *testing.T, kind, subject, data string) {
		NewHistory().Add(event(0, "h1", kind, subject, data))
		line := NewEventSummary(event(0, "h1", kind, subject, data)).Text
		if len(line) > eventtext.Max+len("….") {
			t.Errorf("%d bytes", len(line))
		}
		for _, text := range []string{phrase.Printable(line), phrase.Printable(data)} {
			if !utf8.ValidString(text) || strings.ContainsFunc(text, unicode.IsControl) || strings.ContainsRune(text, '\u202e') {
				t.Errorf("%q", text)
			}
		}
	})
}

func TestANewAppDoesNotInheritTheRestartsOfADeletedOne(t *testing.T) {
	history := []events.Event{
		event(9*time.Minute, "h2", "app.restarted", "app/web/0", `{}`),
		event(8*time.Minute, "h2", "app.restarted", "app/web-2/0", `{}`),
		event(7*time.Minute, "h2", "app.restarted", "app/web/1", `{}`),
		event(2*time.Minute, "h2", "app.restarted", "app/web/1", `{}`),
	}
	deleted := event(5*time.Minute, "h1", "intent.removed", "intent/web", `{"kind":"app"}`)
	for at := range len(history) + 1 { // the leader's events may arrive before or after those of h2
		h := NewHistory()
		h.Add(event(time.Minute, "h3", "intent.removed", "intent/web-2", `{"kind":"reflex"}`))
		for _, e := range slices.Insert(slices.Clone(history), at, deleted) {
			h.Add(e)
		}
		for id, want := range map[string]int{"web/0": 0, "web/1": 1, "web-2/0": 1} {
			if got := len(h.restartsSince(id, now.Add(-Past))); got != want {
				t.Errorf("with the deletion at %d: %s has %d restarts, want %d", at, id, got, want)
			}
		}
	}
}

func TestAStoryThatWasNotReadDiffersFromAnEmptyOne(t *testing.T) {
	h := NewHistory()
	if h.sortedEventLines() != nil {
		t.Error("the story counts as read before the first event")
	}
	if h.Add(event(0, "h1", "host.vitals", "host/h1", `{}`)); h.sortedEventLines() == nil {
		t.Error("the story of a quiet mesh counts as not read")
	}
}
