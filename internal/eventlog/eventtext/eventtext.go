// Package eventtext puts events into sentences, for the agent's log and for the dashboard.
package eventtext

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
)

// phrases holds the wording of each kind of event. ${key} is a field of the event's data, ${it}
// its subject, ${here} the host that recorded it, and ${how} the way a process ended. A field
// named reason or error is appended.
var phrases = map[string]string{
	"host.joined":         "Host ${it} joined",
	"host.suspect":        "Host ${it} is suspect",
	"host.failed":         "Host ${it} is lost",
	"host.recovered":      "Host ${it} is back after ${after_ms}",
	"host.left":           "Host ${it} left",
	"host.draining":       "Host ${it} is being drained",
	"host.drained":        "Host ${it} is drained",
	"host.undrained":      "Host ${it} takes copies again",
	"host.removed":        "Host ${it} was removed",
	"host.vitals":         "Host ${it} recorded its vitals",
	"host.booted":         "Host ${it} has booted, ${silent_ms} after its last event",
	"host.paused":         "Host ${it} did not run for ${gap_ms}",
	"host.disk_blocked":   "The disk of host ${it} takes no writes",
	"host.disk_recovered": "The disk of host ${it} takes writes again",
	"host.cordoned":       "Host ${it} has taken itself out of service (${cause})",
	"host.uncordoned":     "Host ${it} is in service again",
	"host.diverted":       "Other hosts divert their traffic from ${it} (${cause})",
	"host.undiverted":     "Other hosts send traffic to ${it} again",
	"app.diverted":        "Traffic is diverted from ${it}",
	"app.undiverted":      "${it} gets its traffic again",
	"app.placed":          "${it} was placed on ${host}",
	"app.unplaced":        "${it} has no host",
	"app.started":         "${it} started on ${here} with version ${version}, pid ${pid}",
	"app.ready":           "${it} is ready on ${here}",
	"app.unhealthy":       "${it} on ${here} fails its ${check} check",
	"app.exited":          "${it} on ${here} ${how} after ${ran_ms}",
	"app.restarted":       "${it} was restarted on ${here}, pid ${pid}",
	"app.reloaded":        "${it} on ${here} got the secrets and files of version ${version} without a restart",
	"app.stopped":         "${it} was stopped on ${here}",
	"app.moved":           "${it} moved from ${from} to ${to}",
	"app.fenced":          "${it} was stopped on ${here} because its lease ended",
	"app.needs_human":     "${it} on ${here} needs a person",
	"app.selected":        "${it} on ${here} is selected for port ${port}",
	"app.deselected":      "${it} on ${here} is no longer selected for port ${port}",
	"app.after_timeout":   "${it} starts on ${here} without waiting longer for ${apps}",
	"app.files_kept":      "${it} keeps its own ${files} in the volume ${volume}, although the source has changed",
	"app.data_deleted":    "The kept data of ${it} in ${path} on ${here} was deleted",
	"app.data_removed":    "The data of ${it} was set aside in ${path} on ${here}",
	"app.scratch_dropped": "${it} lost ${bytes} bytes of scratch files on ${here}, most of them in ${dir} (${cause})",
	"app.exec":            "${by} ran a command beside ${it}: ${command}",
	"app.files_copied":    "${by} copied files ${direction} ${path} of ${it}",
	"rollout.started":     "The rollout of version ${version} of ${it} began",
	"rollout.progressed":  "Version ${version} of ${it} runs in ${updated} of ${want} copies",
	"rollout.done":        "Version ${version} of ${it} is rolled out",
	"rollout.failed":      "Version ${version} of ${it} failed",
	"rollout.rolledback":  "${it} was rolled back from version ${version} to ${to}",
	"rollout.held":        "Version ${version} of ${it} is held",
	"release.started":     "Release ${number} of ${it} began",
	"release.ended":       "Release ${number} of ${it} ended as ${outcome}",
	"reflex.fired":        "Reflex ${rule} ran ${action} on ${here}: ${result}",
	"reflex.observed":     "Reflex ${rule} would have run ${action} on ${here}",
	"reflex.suppressed":   "Reflex ${rule} could not run ${action} on ${here}",
	"reflex.cleared":      "The condition of reflex ${rule} ended on ${here}",
	"reflex.staged":       "Reflex ${rule} entered the stage ${stage}",
	"reflex.reverted":     "Reflex ${rule} was taken back",
	"leader.elected":      "Host ${it} became the leader",
	"leader.lost":         "Host ${it} stopped leading",
	"intent.applied":      "The mesh took a request for ${kind} ${it}: ${op}",
	"intent.removed":      "The ${kind} ${it} was deleted",
	"freeze.frozen":       "Host ${it} is frozen",
	"freeze.thawed":       "Host ${it} is thawed",
	"user.emitted":        "${by} emitted ${name} on ${here}",
	"mesh.changed":        "The setting ${setting} was changed",
	"mesh.missed":         "The events of ${decisions} decisions are lost",

	"host.certificate_renewed": "Host ${it} renewed its certificate, which now ends at ${ends}",
	"host.configured":          "Host ${it} has taken its host blocks",
	"host.maintenance":         "The ${step} of host ${it}: ${phase}",
	"host.maintenance_failed":  "The ${step} stopped at host ${it}",
	"mesh.certificate_issued":  "${name} has a new certificate, which ends at ${until}",
	"mesh.certificate_failed":  "${name} got no new certificate",
}

// Max is the most bytes of a sentence before it is cut off with an ellipsis. An event's reason may hold long output of a
// copy.
const Max = 600

// Text is an event as a sentence, with the app and the hosts that it concerns.
type Text struct {
	Sentence string // one line without a full stop; may contain control characters from user input
	App      string
	Hosts    []string
}

// Of describes an event in a sentence. An unknown kind of event, from a later release, is shown by its raw name.
func Of(e events.Event) Text {
	f, phrase := placeholderValues(e), cmp.Or(phrases[e.Kind()], "${it}: ${type}")
	// This event reports the end of a job's run. It is recorded by the leader, not by the host that ran the job, so omit the
	// host from the sentence.
	if f["run_ended"] == "true" {
		switch {
		case f["reason"] != "":
			phrase = "${it}"
		case f["run_failed"] == "true":
			phrase = "The run of ${it} has failed"
		default:
			phrase = "The run of ${it} has ended"
		}
	}
	// A rule that is off, or whose condition is unknown, has chosen no action.
	if e.Kind() == (events.ReflexSuppressed{}).EventType() && f["action"] == "" {
		phrase = "Reflex ${rule} could not act on ${here}"
	}

	text := fillPlaceholders(phrase, f)
	// Append the event's reason or error. The reason of a requested stop only repeats the sentence.
	if why := cmp.Or(f["reason"], f["error"]); why != "" && f["on_request"] != "true" {
		text += ": " + why
	}
	text = clip.To(textfile.OneLine(text), Max)

	t := Text{Sentence: strings.TrimSuffix(text, "."), App: f["app"]}
	switch area, _, _ := strings.Cut(e.Subject, "/"); area {
	case "app":
		t.Hosts = slices.DeleteFunc([]string{f["host"], f["from"], f["to"]}, func(name string) bool { return name == "" })
		fallthrough
	case "rollout", "intent":
		t.App, _, _ = strings.Cut(f["it"], "/")
	case "host", "leader", "freeze":
		t.Hosts = []string{f["it"]}
	}
	if strings.Contains(phrase, "${here}") {
		t.Hosts = append(t.Hosts, e.Host())
	}
	return t
}

func fillPlaceholders(phrase string, fields map[string]string) string {
	parts := strings.Split(phrase, "${")
	for i := 1; i < len(parts); i++ {
		key, rest, _ := strings.Cut(parts[i], "}")
		parts[i] = cmp.Or(fields[key], "?") + rest
	}
	return strings.Join(parts, "")
}

// placeholderValues returns the values for the placeholders in an event's phrase.
func placeholderValues(e events.Event) map[string]string {
	var data map[string]any
	decoder := json.NewDecoder(bytes.NewReader(e.Data))
	decoder.UseNumber()
	_ = decoder.Decode(&data) // invalid data has no fields
	backfillStopFields(data)

	f := make(map[string]string, len(data)+4)
	for key, value := range data {
		f[key] = fieldText(key, value)
	}

	_, f["it"], _ = strings.Cut(e.Subject, "/")
	f["here"], f["type"], f["how"] = e.Host(), e.Kind(), "exited"
	if data["out_of_memory"] == true {
		f["how"] = "was killed" // the event's reason is appended later
	} else if f["signal"] != "" {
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
		return strings.Join(names, ", ")
	}
	return fmt.Sprint(value)
}
