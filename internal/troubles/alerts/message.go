package alerts

import (
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/phrase"
	"github.com/ganglion-mesh/ganglion/internal/lib/webhook"
	"github.com/ganglion-mesh/ganglion/internal/spec"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// Size limits of a message's text. Causes and remedies are included until the text reaches detailBytes, and after that only
// headlines, up to textBytes. Discord accepts 2,000 characters, and ntfy turns more than 4,096 bytes into an attachment.
const (
	detailBytes = 1400
	textBytes   = 1850
)

// The states that a webhook message, or a single alert in it, can report.
const (
	stateCritical = "critical"
	stateWarning  = "warning"
	stateResolved = "resolved"
	stateTest     = "test"
	stateAlive    = "alive"
)

func stateOf(a state.Alert) string {
	switch {
	case a.Until != 0:
		return stateResolved
	case a.Warning:
		return stateWarning
	}
	return stateCritical
}

// Message returns the webhook message for a mesh's due alerts, in the format that spec names.
func Message(mesh string, spec intent.Notify, due []state.Alert) webhook.Message {
	order := []string{stateCritical, stateWarning, stateResolved}
	due = slices.Clone(due)
	slices.SortStableFunc(due, func(a, b state.Alert) int {
		return slices.Index(order, stateOf(a)) - slices.Index(order, stateOf(b))
	})
	m := encodeWebhookMessage(mesh, spec, stateOf(due[0]), formatMessageText(mesh, due), due)
	m.ID = fmt.Sprintf("%.12x", sha256.Sum256(fmt.Append(nil, mesh, due)))
	return m
}

// Test returns a message that only shows that a webhook works.
func Test(mesh string, spec intent.Notify, now time.Time) webhook.Message {
	what := "critical troubles"
	if spec.Level == intent.NotifyWarning {
		what += " and warnings"
	}
	m := encodeWebhookMessage(mesh, spec, stateTest, "TEST in "+mesh+": Notify "+spec.Name+" sends "+what+" here.", nil)
	m.ID = fmt.Sprint("test-", now.UnixNano())
	return m
}

// Heartbeat returns the request for a heartbeat URL: a GET, unless spec has a body.
func Heartbeat(mesh string, spec intent.Notify, now time.Time) (m webhook.Message) {
	if m.Get = spec.Body == ""; !m.Get {
		m = encodeWebhookMessage(mesh, spec, stateAlive, "Mesh "+mesh+" is alive.", nil)
	}
	m.ID = fmt.Sprint("beat-", now.UnixNano())
	return m
}

// alertText is one alert's part of a message: a headline and its details.
type alertText struct {
	alert        state.Alert
	head, detail string
}

// alertTexts returns the texts of the due alerts, grouped so that each cause is named once, above the open alerts that it
// explains.
func alertTexts(mesh string, due []state.Alert) (list []alertText) {
	causes := map[string]bool{}
	for _, a := range due {
		causes[a.Cause] = a.Cause != ""
	}
	cause := func(a state.Alert) string {
		if a.Until != 0 || a.Cause == "" && !causes[a.Text] {
			return a.Key
		}
		return cmp.Or(a.Cause, a.Text)
	}

	for len(due) > 0 {
		first := due[0]
		other := func(a state.Alert) bool { return cause(a) != cause(first) }
		group := slices.DeleteFunc(slices.Clone(due), other)
		due = slices.DeleteFunc(slices.Clone(due), func(a state.Alert) bool { return !other(a) })
		slices.SortStableFunc(group, func(a, b state.Alert) int { return cmp.Compare(a.Cause, b.Cause) }) // sort the cause before its effects

		head := strings.ToUpper(stateOf(first)) + " in " + mesh + ": "
		if first.Until != 0 {
			head = fmt.Sprintf("RESOLVED in %s after %v: ", mesh, intent.Duration(time.Duration(first.Until-first.Since)*time.Second))
		} else if group[0].Cause != "" {
			head += first.Cause + "\n- "
		}
		for i, a := range group {
			if slices.ContainsFunc(group[:i], func(b state.Alert) bool { return b.Command != "" && b.Command == a.Command }) {
				a.Advice, a.Command = "", "" // the message has it already
			}
			list, head = append(list, alertText{a, head + a.Text + "\n", detailOf(a)}), "- "
		}
	}
	return list
}

func detailOf(a state.Alert) (detail string) {
	if !a.Sent && a.Why != "" {
		detail = a.Why + "\n"
	}
	if remedy := strings.TrimSpace(a.Advice + " " + a.Command); a.Until == 0 && remedy != "" {
		detail += remedy + "\n"
	}
	return detail
}

func formatMessageText(mesh string, due []state.Alert) string {
	text, detailed, list := "", true, alertTexts(mesh, due)
	for i, e := range list {
		if detailed = detailed && len(text)+len(e.head)+len(e.detail) <= detailBytes; detailed && e.detail != "" {
			e.head += e.detail + "\n"
		}
		if len(text)+len(e.head) > textBytes {
			return text + summarizeOmittedAlerts(list[i:])
		}
		text += e.head
	}
	return strings.TrimSpace(text)
}

func summarizeOmittedAlerts(rest []alertText) string {
	n := map[string]int{}
	for _, e := range rest {
		n[stateOf(e.alert)]++
	}
	text := fmt.Sprintf("Not listed: %d critical, ", n[stateCritical])
	if n[stateWarning] > 0 {
		text += phrase.Count(n[stateWarning], "warning, ", "warnings, ")
	}
	return fmt.Sprintf("%s%d resolved. See all apps: ganglion status", text, n[stateResolved])
}

// jsonAlert is an alert as it appears in a message of the format "json".
type jsonAlert struct {
	Key     string    `json:"key"`
	State   string    `json:"state"` // critical, warning or resolved
	Text    string    `json:"text"`
	Why     string    `json:"why,omitempty"`
	Cause   string    `json:"cause,omitempty"`
	Advice  string    `json:"advice,omitempty"`
	Command string    `json:"command,omitempty"`
	Since   time.Time `json:"since"`
	Until   time.Time `json:"until,omitzero"`
}

// encodeWebhookMessage wraps text in the webhook format of spec, so that no part of it becomes a link, a mention or other markup.
func encodeWebhookMessage(mesh string, spec intent.Notify, state, text string, due []state.Alert) webhook.Message {
	if spec.Body != "" {
		return fillBodyTemplate(mesh, spec, state, text)
	}
	var body map[string]any
	switch spec.Format {
	case intent.NotifySlack:
		// Mattermost and Rocket.Chat treat a bare @name as a mention, unless a word joiner follows the @.
		body = map[string]any{"text": strings.NewReplacer("&", "&amp;", "<", "&lt;", ">", "&gt;", "@", "@\u2060").Replace(text)}
	case intent.NotifyDiscord:
		body = map[string]any{"content": "```\n" + strings.ReplaceAll(text, "`", "'") + "\n```", "allowed_mentions": map[string]any{"parse": []string{}}}
	case intent.NotifyJSON:
		list := []jsonAlert{}
		for _, a := range due {
			t := jsonAlert{
				Key: a.Key, State: stateOf(a), Text: a.Text, Why: a.Why, Cause: a.Cause,
				Advice: a.Advice, Command: a.Command, Since: time.Unix(a.Since, 0).UTC(),
			}
			if a.Until != 0 {
				t.Until = time.Unix(a.Until, 0).UTC()
			}
			list = append(list, t)
		}
		body = map[string]any{"mesh": mesh, "text": text, "troubles": list}
	default:
		header := map[string]string{"Title": "ganglion: " + mesh}
		switch state {
		case stateCritical:
			header["Priority"], header["Tags"] = "high", "rotating_light"
		case stateWarning:
			header["Tags"] = "warning"
		case stateResolved:
			header["Tags"] = "white_check_mark"
		}
		return webhook.Message{Type: plainText, Header: header, Body: []byte(text)}
	}
	encoded, _ := json.Marshal(body) // cannot fail: the body has only strings and times
	return webhook.Message{Type: "application/json", Body: encoded}
}

const plainText = "text/plain; charset=utf-8"

// fillBodyTemplate fills the custom body template of a notify declaration. The receiver is unknown, so invisible word
// joiners are inserted to break the usual forms of mentions, tags and links.
func fillBodyTemplate(mesh string, app intent.Notify, state, text string) webhook.Message {
	text = strings.NewReplacer("@", "@\u2060", "<", "<\u2060", "](", "]\u2060(").Replace(text)
	title, _, _ := strings.Cut(text, "\n")
	body, _ := spec.NotifyBody(app, map[string]string{ // the placeholders were validated when the declaration was applied
		syntax.PlaceholderNotifyText: text, syntax.PlaceholderNotifyTitle: title, syntax.PlaceholderNotifyState: state, syntax.PlaceholderNotifyMesh: mesh,
	})
	if app.JSONBody() {
		return webhook.Message{Type: "application/json", Body: []byte(body)}
	}
	return webhook.Message{Type: plainText, Body: []byte(body)}
}
