package mesh

import (
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
)

// Limits on the number and length of one host's warnings, because host reports are untrusted.
const (
	maxWarnings    = 16
	maxWarningSize = 300
)

// HostWarnings holds this host's current warnings, such as a full disk or a wrong clock. Each component of the agent sets and
// clears its own. The host reports them to the leader, which shows them in the host's status. It is safe for concurrent use
// and never blocks.
type HostWarnings struct {
	log     *slog.Logger
	changed chan<- struct{} // capacity 1; signalled when a warning is set or cleared

	mu          sync.Mutex
	byComponent map[string][]api.Note // keyed by the component that set the warnings, such as "disk"
}

// NewHostWarnings returns an empty set of host warnings. The given channel is signalled whenever a warning is set or cleared.
func NewHostWarnings(log *slog.Logger, changed chan<- struct{}) *HostWarnings {
	return &HostWarnings{log: log, changed: changed, byComponent: map[string][]api.Note{}}
}

// Set replaces the warning of one component of the agent, such as "disk". An empty text clears it. The kind must be listed
// in troubles.Table. The text should give the cause and the remedy in one sentence, with no final period. Avoid numbers that
// keep changing, because each new text is logged.
func (w *HostWarnings) Set(kind api.TroubleKind, component, text string) {
	if text == "" {
		w.Replace(component)
	} else {
		w.Replace(component, api.Note{Kind: kind, Text: text})
	}
}

// Replace is like Set, for a component that has several warnings at once. It replaces all of that component's warnings.
func (w *HostWarnings) Replace(component string, warnings ...api.Note) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if slices.Equal(w.byComponent[component], warnings) {
		return
	}
	for _, note := range warnings {
		if !slices.Contains(w.byComponent[component], note) {
			w.log.Warn("host note: "+note.Text, "part", component)
		}
	}
	if w.byComponent[component] = warnings; len(warnings) == 0 {
		delete(w.byComponent, component)
		w.log.Info("host note cleared", "part", component)
	}
	wakeup.Send(w.changed)
}

// All returns this host's warnings, sorted by the name of the component that set them.
func (w *HostWarnings) All() (out []api.Note) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, part := range slices.Sorted(maps.Keys(w.byComponent)) {
		out = append(out, w.byComponent[part]...)
	}
	return out
}

// List returns the texts of this host's warnings, sorted by the name of the component that set them.
func (w *HostWarnings) List() []string { return WarningTexts(w.All()) }

// WarningTexts returns the text of each host warning.
func WarningTexts(notes []api.Note) (texts []string) {
	for _, n := range notes {
		texts = append(texts, n.Text)
	}
	return texts
}

// WarningsFromTexts returns a host warning of the given kind for each text.
func WarningsFromTexts(kind api.TroubleKind, texts ...string) (notes []api.Note) {
	for _, text := range texts {
		notes = append(notes, api.Note{Kind: kind, Text: text})
	}
	return notes
}

// FormatWarnings prepares a host's warnings for display, both as a list and as a single line. It drops duplicates, and limits
// their number and length.
func FormatWarnings(warnings []api.Note) (shown []api.Note, line string) {
	for _, n := range warnings {
		n.Text = clip.Runes(n.Text, maxWarningSize)
		n.Kind, n.App = api.TroubleKind(clip.Text(string(n.Kind))), clip.Text(n.App)
		if n.Text != "" && len(shown) < maxWarnings && !slices.ContainsFunc(shown, func(o api.Note) bool { return o.Text == n.Text }) {
			shown = append(shown, n)
		}
	}
	return shown, strings.Join(WarningTexts(shown), "; ")
}

// JoinWarnings joins a host's warnings into one line, without duplicates.
func JoinWarnings(texts []string) string {
	_, line := FormatWarnings(WarningsFromTexts("", texts...))
	return line
}
