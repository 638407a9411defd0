package overview

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/events"
)

// Line is an event in words.
type Line struct {
	ID    string    `json:"id"`
	Time  time.Time `json:"time"`
	Kind  string    `json:"kind"` // app.exited
	Level Level     `json:"level"`
	Text  string    `json:"text"`
	App   string    `json:"app,omitempty"`
	Hosts []string  `json:"hosts,omitempty"` // the hosts that it is about
}

// Story is a list of lines, the oldest first. Neither the list nor its lines may be changed.
type Story []*Line

// Last returns the last n lines about an app and a host, the newest first. An empty name
// matches every line.
func (s Story) Last(n int, app, host string) []Line {
	out := []Line{}
	for _, l := range slices.Backward(s) {
		if len(out) == n {
			break
		}
		if (app == "" || l.App == app) && (host == "" || slices.Contains(l.Hosts, host)) {
			out = append(out, *l)
		}
	}
	return out
}

// phrase is the wording of one kind of event. In text, ${key} is a field of the event's data,
// ${it} its subject, ${here} the host that recorded it, and ${how} the way a process ended. A
// field named reason or error is appended.
type phrase struct {
	level Level
	text  string
}

var phrases = map[string]phrase{
	"host.joined":         {Well, "Host ${it} joined"},
	"host.suspect":        {Warning, "Host ${it} is suspect"},
	"host.failed":         {Critical, "Host ${it} is lost"},
	"host.recovered":      {Well, "Host ${it} is back after ${after_ms}"},
	"host.left":           {Notice, "Host ${it} left"},
	"host.draining":       {Notice, "Host ${it} is being drained"},
	"host.drained":        {Notice, "Host ${it} is drained"},
	"host.removed":        {Notice, "Host ${it} was removed"},
	"host.vitals":         {Well, "Host ${it} recorded its vitals"},
	"host.paused":         {Warning, "Host ${it} did not run for ${gap_ms}"},
	"host.disk_blocked":   {Critical, "The disk of host ${it} takes no writes"},
	"host.disk_recovered": {Well, "The disk of host ${it} takes writes again"},
	"app.placed":          {Well, "${it} was placed on ${host}"},
	"app.unplaced":        {Notice, "${it} has no host"},
	"app.started":         {Well, "${it} started on ${here} with version ${version}"},
	"app.ready":           {Well, "${it} is ready on ${here}"},
	"app.unhealthy":       {Warning, "${it} on ${here} fails its ${check} check"},
	"app.exited":          {Warning, "${it} on ${here} ${how} after ${ran_ms}"},
	"app.restarted":       {Notice, "${it} was restarted on ${here}"},
	"app.stopped":         {Notice, "${it} was stopped on ${here}"},
	"app.moved":           {Notice, "${it} moved from ${from} to ${to}"},
	"app.fenced":          {Warning, "${it} was stopped on ${here} because its lease ended"},
	"app.needs_human":     {Critical, "${it} on ${here} needs a person"},
	"app.after_timeout":   {Warning, "${it} starts on ${here} without waiting longer for ${apps}"},
	"app.data_removed":    {Notice, "The data of ${it} was set aside in ${path} on ${here}"},
	"app.exec":            {Notice, "${by} ran a command beside ${it}: ${command}"},
	"rollout.started":     {Well, "The rollout of version ${version} of ${it} began"},
	"rollout.progressed":  {Well, "Version ${version} of ${it} runs in ${updated} of ${want} copies"},
	"rollout.done":        {Well, "Version ${version} of ${it} is rolled out"},
	"rollout.failed":      {Critical, "Version ${version} of ${it} failed"},
	"rollout.rolledback":  {Warning, "${it} was rolled back from version ${version} to ${to}"},
	"rollout.held":        {Critical, "Version ${version} of ${it} is held"},
	"reflex.fired":        {Notice, "Reflex ${rule} ran ${action} on ${here}: ${result}"},
	"reflex.observed":     {Notice, "Reflex ${rule} would have run ${action} on ${here}"},
	"reflex.suppressed":   {Warning, "Reflex ${rule} could not run ${action} on ${here}"},
	"reflex.cleared":      {Well, "The condition of reflex ${rule} ended on ${here}"},
	"reflex.staged":       {Well, "Reflex ${rule} entered the stage ${stage}"},
	"reflex.reverted":     {Warning, "Reflex ${rule} was taken back"},
	"leader.elected":      {Notice, "Host ${it} became the leader"},
	"leader.lost":         {Notice, "Host ${it} stopped leading"},
	"intent.applied":      {Well, "The mesh took a request for ${kind} ${it}: ${op}"},
	"intent.removed":      {Notice, "The ${kind} ${it} was deleted"},
	"freeze.frozen":       {Warning, "Host ${it} is frozen"},
	"freeze.thawed":       {Well, "Host ${it} is thawed"},
	"mesh.changed":        {Notice, "The setting ${setting} was changed"},
	"mesh.missed":         {Warning, "The events of ${decisions} decisions are lost"},
}

func (p phrase) fill(fields map[string]string) string {
	parts := strings.Split(p.text, "${")
	for i := 1; i < len(parts); i++ {
		key, rest, _ := strings.Cut(parts[i], "}")
		parts[i] = cmp.Or(fields[key], "?") + rest
	}
	return strings.Join(parts, "")
}

// maxText bounds the bytes of a line's text.
const maxText = 600

// NewLine puts an event into words. A kind of a later release is named as it is.
func NewLine(e events.Event) Line {
	f := fieldsOf(e)
	p, ok := phrases[e.Kind()]
	if !ok {
		p = phrase{Notice, "${it}: ${type}"}
	}
	text := p.fill(f)
	if why := cmp.Or(f["reason"], f["error"]); why != "" {
		text += ": " + why
	}
	if text = strings.Join(strings.Fields(text), " "); len(text) > maxText {
		text = strings.ToValidUTF8(text[:maxText], "") + "…"
	}
	l := Line{ID: e.ID, Time: e.Time, Kind: e.Kind(), Level: p.level, Text: strings.TrimSuffix(text, ".") + ".", App: f["app"]}
	switch area, _, _ := strings.Cut(e.Subject, "/"); area {
	case "app":
		l.Hosts = slices.DeleteFunc([]string{f["host"], f["from"], f["to"]}, func(name string) bool { return name == "" })
		fallthrough
	case "rollout", "intent":
		l.App, _, _ = strings.Cut(f["it"], "/")
	case "host", "leader", "freeze":
		l.Hosts = []string{f["it"]}
	}
	if strings.Contains(p.text, "${here}") {
		l.Hosts = append(l.Hosts, e.Host())
	}
	return l
}

// fieldsOf returns the values that a phrase may name.
func fieldsOf(e events.Event) map[string]string {
	var data map[string]any
	decoder := json.NewDecoder(bytes.NewReader(e.Data))
	decoder.UseNumber()
	_ = decoder.Decode(&data) // invalid data has no fields
	f := make(map[string]string, len(data)+4)
	for key, value := range data {
		f[key] = fieldText(key, value)
	}
	_, f["it"], _ = strings.Cut(e.Subject, "/")
	f["here"], f["type"], f["how"] = e.Host(), e.Kind(), "exited"
	if f["signal"] != "" {
		f["how"] = "was killed by " + f["signal"]
	} else if f["code"] != "" {
		f["how"] = "exited with code " + f["code"]
	}
	return f
}

func fieldText(key string, value any) string {
	switch v := value.(type) {
	case nil:
		return ""
	case json.Number:
		if ms, err := v.Int64(); err == nil && strings.HasSuffix(key, "_ms") {
			if d := time.Duration(ms) * time.Millisecond; d < 10*time.Second {
				return d.String()
			}
			return (time.Duration(ms/1000) * time.Second).String()
		}
	case []any:
		names := make([]string, len(v))
		for i := range v {
			names[i] = fmt.Sprint(v[i])
		}
		return list(names)
	}
	return fmt.Sprint(value)
}
