package alerts

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
	"github.com/ganglion-mesh/ganglion/internal/troubles/troublestest"
)

func TestMessageInEachFormat(t *testing.T) {
	due := []state.Alert{
		{Key: "app/db", Text: "App db is down.", Why: "Old.", Advice: "Old.", Since: 100, Until: 400, Sent: true},
		{Key: "app/web", Text: "App web is down.", Why: "It said <!channel> & @all ```.", Advice: "Read its output:", Command: "ganglion logs web/0", Since: 200},
	}
	const want = "CRITICAL in shop: App web is down.\nIt said <!channel> & @all ```.\n" +
		"Read its output: ganglion logs web/0\n\nRESOLVED in shop after 5m: App db is down."
	m := Message("shop", intent.Notify{Format: intent.NotifyText}, due)
	if string(m.Body) != want || m.Header["Priority"] != "high" || m.Header["Title"] != "ganglion: shop" {
		t.Errorf("text: %v\n%s", m.Header, m.Body)
	}
	if end := Message("shop", intent.Notify{Format: intent.NotifyText}, due[:1]); end.Header["Priority"] != "" || end.ID == m.ID {
		t.Errorf("an end: %+v", end)
	}
	var body struct {
		Text, Content string
		Troubles      []jsonAlert
	}
	for _, format := range []intent.NotifyFormat{intent.NotifyJSON, intent.NotifyDiscord, intent.NotifySlack} {
		if m := Message("shop", intent.Notify{Format: format}, due); json.Unmarshal(m.Body, &body) != nil || m.Type != "application/json" {
			t.Errorf("%s: %s", format, m.Body)
		}
	}
	if !strings.Contains(body.Text, "&lt;!channel&gt; &amp; @\u2060all") || strings.Count(body.Content, "```") != 2 {
		t.Errorf("markup stays: %+v", body)
	}
	if len(body.Troubles) != 2 || body.Troubles[0].State != "critical" || body.Troubles[1].State != "resolved" || body.Troubles[1].Key != "app/db" {
		t.Errorf("json: %+v", body.Troubles)
	}
}

func TestMessageIsBounded(t *testing.T) {
	for _, size := range []int{1, 30, 100, 500} {
		var due []state.Alert
		for i := range state.MaxAlerts {
			long := strings.Repeat("x", size)
			due = append(due, state.Alert{Key: fmt.Sprint(i), Text: long, Why: long, Advice: long, Command: long, Until: int64(i % 2)})
		}
		var body struct{ Content string }
		err := json.Unmarshal(Message(strings.Repeat("m", 63), intent.Notify{Format: intent.NotifyDiscord}, due).Body, &body)
		if n := utf8.RuneCountInString(body.Content); err != nil || n > 2000 ||
			!strings.Contains(body.Content, "CRITICAL") || !strings.Contains(body.Content, "32 resolved") {
			t.Errorf("size %d: %d characters, %v\n%s", size, n, err, body.Content)
		}
	}
}

func TestAlertsAreFilteredBySeverity(t *testing.T) {
	now := time.Now()
	troublestest.Each(t, now, func(t *testing.T, in troubles.Input, want troubles.Trouble) {
		for _, level := range []troubles.Level{troubles.Critical, troubles.Warning} {
			var tracker Tracker
			var list []state.Alert
			for _, at := range []time.Time{now, now.Add(maintenanceAlertDelay)} {
				list = tracker.Step(at, time.Minute, troubles.Diagnose(in, now).Alarms(level), list)
			}
			text := ""
			if len(list) > 0 {
				text = string(Message("shop", intent.Notify{}, list).Body)
			}
			if strings.Contains(text, want.Text) != want.Level.AtLeast(level) {
				t.Errorf("at level %s: %q", level, text)
			}
		}
	})
}

func TestAlertTextIsEscapedInTheBody(t *testing.T) {
	const said = `", "to": "@all", "x": "<!here> [a](b) ${notify.mesh} \`
	due := []state.Alert{{Text: "App web is down.", Why: said}}
	m := Message("shop", intent.Notify{Body: `{"title": "${notify.state}: ${notify.title}", "text": "${notify.text}"}`}, due)
	var body map[string]string
	if err := json.Unmarshal(m.Body, &body); err != nil || len(body) != 2 ||
		m.Type != "application/json" || body["title"] != "critical: CRITICAL in shop: App web is down." {
		t.Fatalf("%v: %s", err, m.Body)
	}
	if text := body["text"]; !strings.HasSuffix(strings.ReplaceAll(text, "\u2060", ""), said) || strings.Count(text, "\u2060") != 3 {
		t.Errorf("%q", text)
	}
	if m := Message("shop", intent.Notify{Body: "[${notify.mesh}] ${notify.state}"}, due); string(m.Body) != "[shop] critical" || m.Type != plainText {
		t.Errorf("%+v", m)
	}
}
