package health

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/phrase"
)

// finding is a trouble before its row has given it words.
type finding struct {
	kind      Kind
	app, copy string
	hosts     []string
	names     []string // empty: hosts
	version   string
	detail    string
	since     time.Time // for a row with a delay; zero: the delay has passed

	why    string
	output []string
	remedy *remedy // nil: that of the row

	// A cause must be about one of these, or about the whole mesh.
	suspects []subject
	target   string // the backup target that it is about
}

// remedy is the advice for a trouble, and the command that follows it.
type remedy struct {
	advice, command string
	action          *Action
}

func advise(advice string, command ...string) *remedy {
	return &remedy{advice: advice, command: phrase.Command(command...)}
}

// subject is a host, an app or a backup target. The zero value is the whole mesh.
type subject struct{ host, app, target string }

func hostSubjects(names ...string) (list []subject) {
	for _, name := range names {
		if name != "" {
			list = append(list, subject{host: name})
		}
	}
	return list
}

// subjects returns the hosts, the target or the app of f.
func (f finding) subjects() []subject {
	switch {
	case len(f.hosts) > 0:
		return hostSubjects(f.hosts...)
	case f.target != "":
		return []subject{{target: f.target}}
	}
	return []subject{{app: f.app}}
}

// rank returns the place of a kind in Table, or -1.
func rank(kind Kind) int { return slices.IndexFunc(Table, func(r Row) bool { return r.Kind == kind }) }

func (f finding) row() *Row { return &Table[rank(f.kind)] }

// young reports whether a trouble has not lasted for the delay of its row.
func young(t Trouble, now time.Time) bool {
	return !t.Since.IsZero() && now.Sub(t.Since) < Table[rank(t.Kind)].Delay
}

// trouble gives f the level and the words of its row.
func (f finding) trouble(now time.Time) Trouble {
	row := f.row()
	t := Trouble{
		Kind: f.kind, Level: row.Level, Text: f.expand(row.Text), Why: f.why, Since: f.since, Output: f.output,
		App: f.app, Copy: f.copy, Hosts: f.hosts, Key: f.expand(row.Key),
	}
	if t.Key == "" {
		t.Key = strings.TrimSuffix(string(f.kind)+"/"+cmp.Or(f.app, f.expand("{name}")), "/")
	}
	if young(t, now) {
		t.Level = Warning
	}
	r := f.cure()
	t.Advice, t.Command, t.Action = r.advice, r.command, r.action
	return t
}

// cure returns the remedy of f, or else that of its row.
func (f finding) cure() *remedy {
	row := f.row()
	if f.remedy != nil || row.Command == "" {
		return cmp.Or(f.remedy, &remedy{advice: row.Advice})
	}
	args := strings.Fields(row.Command)
	for i := range args {
		args[i] = f.expand(args[i])
	}
	return advise(row.Advice, args...)
}

// expand fills the placeholders of a row's text. It does not search the values.
func (f finding) expand(text string) string {
	names := f.names
	if len(names) == 0 {
		names = f.hosts
	}
	var out strings.Builder
	for {
		before, rest, found := strings.Cut(text, "{")
		if out.WriteString(before); !found {
			return out.String()
		}
		var name string
		switch name, text, _ = strings.Cut(rest, "}"); name {
		case "app":
			out.WriteString(f.app)
		case "copy":
			out.WriteString(f.copy)
		case "version":
			out.WriteString(f.version)
		case "names":
			out.WriteString(phrase.List(names))
		case "name":
			out.WriteString(phrase.List(names[:min(len(names), 1)]))
		default:
			if one, many, plural := strings.Cut(name, "|"); plural {
				out.WriteString(phrase.Plural(len(names), one, many))
			} else {
				out.WriteString(f.detail)
			}
		}
	}
}
