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
	maxNotes    = 16
	maxNoteSize = 300
)

// Notes holds this host's current warnings, such as a full disk or a wrong clock. Each component of the agent sets and
// clears its own. The host reports them to the leader, which shows them in the host's status. It is safe for concurrent use
// and never blocks.
type Notes struct {
	log     *slog.Logger
	changed chan<- struct{} // capacity 1; signalled when a warning is set or cleared

	mu    sync.Mutex
	notes map[string][]api.Note // keyed by the component that set the warnings, such as "disk"
}

// NewNotes returns an empty set of host warnings. The given channel is signalled whenever a warning is set or cleared.
func NewNotes(log *slog.Logger, changed chan<- struct{}) *Notes {
	return &Notes{log: log, changed: changed, notes: map[string][]api.Note{}}
}

// Set replaces the warning of one component of the agent, such as "disk". An empty text clears it. The kind must be listed
// in health.Table. The text should give the cause and the remedy in one sentence, with no final period. Avoid numbers that
// keep changing, because each new text is logged.
func (n *Notes) Set(kind api.TroubleKind, part, text string) {
	if text == "" {
		n.Replace(part)
	} else {
		n.Replace(part, api.Note{Kind: kind, Text: text})
	}
}

// Replace is like Set, for a component that has several warnings at once. It replaces all of that component's warnings.
func (n *Notes) Replace(part string, notes ...api.Note) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if slices.Equal(n.notes[part], notes) {
		return
	}
	for _, note := range notes {
		if !slices.Contains(n.notes[part], note) {
			n.log.Warn("host note: "+note.Text, "part", part)
		}
	}
	if n.notes[part] = notes; len(notes) == 0 {
		delete(n.notes, part)
		n.log.Info("host note cleared", "part", part)
	}
	wakeup.Send(n.changed)
}

// All returns this host's warnings, sorted by the name of the component that set them.
func (n *Notes) All() (out []api.Note) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, part := range slices.Sorted(maps.Keys(n.notes)) {
		out = append(out, n.notes[part]...)
	}
	return out
}

// List returns the texts of this host's warnings, sorted by the name of the component that set them.
func (n *Notes) List() []string { return NoteTexts(n.All()) }

// NoteTexts returns the text of each host warning.
func NoteTexts(notes []api.Note) (texts []string) {
	for _, n := range notes {
		texts = append(texts, n.Text)
	}
	return texts
}

// NotesOf returns a host warning of the given kind for each text.
func NotesOf(kind api.TroubleKind, texts ...string) (notes []api.Note) {
	for _, text := range texts {
		notes = append(notes, api.Note{Kind: kind, Text: text})
	}
	return notes
}

// ShowNotes prepares a host's warnings for display, both as a list and as a single line. It drops duplicates, and limits
// their number and length.
func ShowNotes(notes []api.Note) (shown []api.Note, line string) {
	for _, n := range notes {
		if r := []rune(n.Text); len(r) > maxNoteSize {
			n.Text = string(r[:maxNoteSize-3]) + "..."
		}
		n.Kind, n.App = api.TroubleKind(clip.Text(string(n.Kind))), clip.Text(n.App)
		if n.Text != "" && len(shown) < maxNotes && !slices.ContainsFunc(shown, func(o api.Note) bool { return o.Text == n.Text }) {
			shown = append(shown, n)
		}
	}
	return shown, strings.Join(NoteTexts(shown), "; ")
}

// JoinNotes joins a host's warnings into one line, without duplicates.
func JoinNotes(texts []string) string {
	_, line := ShowNotes(NotesOf("", texts...))
	return line
}
