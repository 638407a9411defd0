package alerts

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/webhook"
)

// A text has causes and remedies up to detailBytes, and first lines up to textBytes. Discord takes
// 2,000 characters, and ntfy turns more than 4,096 bytes into an attachment.
const (
	detailBytes = 1400
	textBytes   = 1850
)

// Message returns the message of a mesh for some alerts that are due.
func Message(mesh string, format intent.NotifyFormat, due []topology.Alert) webhook.Message {
	lasts := func(a topology.Alert) bool { return a.Until == 0 }
	ended := slices.DeleteFunc(slices.Clone(due), lasts)
	open := slices.DeleteFunc(slices.Clone(due), func(a topology.Alert) bool { return !lasts(a) })
	due = slices.Concat(open, ended)
	m := encode(mesh, format, textOf(mesh, due), due)
	if m.Header != nil && len(open) > 0 {
		m.Header["Priority"], m.Header["Tags"] = "high", "rotating_light"
	} else if m.Header != nil {
		m.Header["Tags"] = "white_check_mark"
	}
	m.ID = fmt.Sprintf("%.12x", sha256.Sum256(fmt.Append(nil, mesh, due)))
	return m
}

// Test returns a message that only shows that a webhook works.
func Test(mesh, name string, format intent.NotifyFormat, now time.Time) webhook.Message {
	m := encode(mesh, format, "TEST in "+mesh+": Notify "+name+" sends critical troubles here.", nil)
	m.ID = fmt.Sprint("test-", now.UnixNano())
	return m
}

func textOf(mesh string, due []topology.Alert) string {
	text, detailed := "", true
	for i, a := range due {
		head, detail := "CRITICAL in "+mesh+": "+a.Text+"\n", ""
		if a.Until != 0 {
			head = fmt.Sprintf("RESOLVED in %s after %v: %s\n", mesh, intent.Duration(time.Duration(a.Until-a.Since)*time.Second), a.Text)
		}
		if !a.Sent && a.Why != "" {
			detail = a.Why + "\n"
		}
		if remedy := strings.TrimSpace(a.Advice + " " + a.Command); a.Until == 0 && remedy != "" {
			detail += remedy + "\n"
		}
		if detailed = detailed && len(text)+len(head)+len(detail) <= detailBytes; detailed && detail != "" {
			head += detail + "\n"
		}
		if len(text)+len(head) > textBytes {
			return text + omitted(due[i:])
		}
		text += head
	}
	return strings.TrimSpace(text)
}

func omitted(rest []topology.Alert) string {
	open := 0
	for _, a := range rest {
		if a.Until == 0 {
			open++
		}
	}
	return fmt.Sprintf("Not listed: %d critical, %d resolved. See all apps: ganglion status", open, len(rest)-open)
}

// trouble is an alert in the format json.
type trouble struct {
	Key     string    `json:"key"`
	State   string    `json:"state"` // critical or resolved
	Text    string    `json:"text"`
	Why     string    `json:"why,omitempty"`
	Advice  string    `json:"advice,omitempty"`
	Command string    `json:"command,omitempty"`
	Since   time.Time `json:"since"`
	Until   time.Time `json:"until,omitzero"`
}

// encode puts text into a format, so that no part of it becomes a link, a mention or other markup.
func encode(mesh string, format intent.NotifyFormat, text string, due []topology.Alert) webhook.Message {
	var body map[string]any
	switch format {
	case intent.NotifySlack:
		// Mattermost and Rocket.Chat take a bare @name for a mention, unless a word joiner follows the @.
		body = map[string]any{"text": strings.NewReplacer("&", "&amp;", "<", "&lt;", ">", "&gt;", "@", "@\u2060").Replace(text)}
	case intent.NotifyDiscord:
		body = map[string]any{"content": "```\n" + strings.ReplaceAll(text, "`", "'") + "\n```", "allowed_mentions": map[string]any{"parse": []string{}}}
	case intent.NotifyJSON:
		list := []trouble{}
		for _, a := range due {
			t := trouble{Key: a.Key, State: "critical", Text: a.Text, Why: a.Why, Advice: a.Advice, Command: a.Command, Since: time.Unix(a.Since, 0).UTC()}
			if a.Until != 0 {
				t.State, t.Until = "resolved", time.Unix(a.Until, 0).UTC()
			}
			list = append(list, t)
		}
		body = map[string]any{"mesh": mesh, "text": text, "troubles": list}
	default:
		return webhook.Message{Type: "text/plain; charset=utf-8", Header: map[string]string{"Title": "ganglion: " + mesh}, Body: []byte(text)}
	}
	encoded, _ := json.Marshal(body) // strings and times only
	return webhook.Message{Type: "application/json", Body: encoded}
}
