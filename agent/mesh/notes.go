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

// Bounds on the notes of one host, since reports are untrusted.
const (
	maxNotes    = 16
	maxNoteSize = 300
)

// Notes holds the reasons why this host cannot work as it should. Each part of the agent sets and clears its own note.
// The host reports the notes to the leader, which shows them joined as api.Host.Note. Notes is safe for concurrent use
// and never blocks.
type Notes struct {
	log     *slog.Logger
	changed chan<- struct{} // cap 1: signalled when the notes change

	mu    sync.Mutex
	notes map[string][]api.Note // keyed by the part of the agent that set the notes, such as "disk"
}

// NewNotes returns empty Notes that signal each change on changed.
func NewNotes(log *slog.Logger, changed chan<- struct{}) *Notes {
	return &Notes{log: log, changed: changed, notes: map[string][]api.Note{}}
}

// Set replaces the note of one part of the agent, such as "disk". kind is a row of health.Table. The
// text is one plain sentence without a full stop that names the cause and the remedy; an empty
// text clears the note. A new text is logged once, so it should hold no number that
// changes all the time.
func (n *Notes) Set(kind api.TroubleKind, part, text string) {
	if text == "" {
		n.Replace(part)
	} else {
		n.Replace(part, api.Note{Kind: kind, Text: text})
	}
}

// Replace replaces all notes of one part of the agent. It is like Set, but takes any number of notes.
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

// All returns the notes, ordered by part.
func (n *Notes) All() (out []api.Note) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, part := range slices.Sorted(maps.Keys(n.notes)) {
		out = append(out, n.notes[part]...)
	}
	return out
}

// List returns the texts of all notes, in the same order as All.
func (n *Notes) List() []string { return NoteTexts(n.All()) }

// NoteTexts returns the texts of notes.
func NoteTexts(notes []api.Note) (texts []string) {
	for _, n := range notes {
		texts = append(texts, n.Text)
	}
	return texts
}

// NotesOf returns a note of the given kind for each text.
func NotesOf(kind api.TroubleKind, texts ...string) (notes []api.Note) {
	for _, text := range texts {
		notes = append(notes, api.Note{Kind: kind, Text: text})
	}
	return notes
}

// ShowNotes returns the fields Notes and Note of an api.Host. It drops duplicates, and limits the number and length of
// the notes.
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

// JoinNotes makes one line of several notes about one host; each is shown once.
func JoinNotes(texts []string) string {
	_, line := ShowNotes(NotesOf("", texts...))
	return line
}
