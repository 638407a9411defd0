package troubles

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/phrase"
)

// finding holds the raw facts of a detected trouble. renderForUser adds the level and the texts that Table defines for its kind.
type finding struct {
	kind      Kind
	app, copy string
	hosts     []string
	names     []string // values for the placeholders {name} and {names}; defaults to hosts
	version   string
	detail    string
	// since is when the trouble began. Some kinds become critical only after they have lasted a while (Row.Delay). If the
	// time is zero, there is no such delay.
	since time.Time

	why    string
	output []string
	remedy *remedy // overrides the default remedy in Table, unless nil

	// suspects lists the hosts, apps and backup targets to check for the root cause of this finding. Mesh-wide troubles are
	// always considered too.
	suspects []resourceRef
	target   string // the backup target that the finding is about, if any
}

// remedy is the advice for a trouble, and the command that carries it out.
type remedy struct {
	advice, command string
	action          *Action
	harm            topology.Harm
	since           time.Time // if not zero, running the suggested command discards data written after this time
}

func newRemedy(advice string, command ...string) *remedy {
	return &remedy{advice: advice, command: phrase.FormatCommand(command...), action: actionOfCommand(command...)}
}

// resourceRef is the resource that a trouble affects: a host, an app or a backup target. The zero value means the whole mesh.
type resourceRef struct{ host, app, target string }

func hostRefs(names ...string) (list []resourceRef) {
	for _, name := range names {
		if name != "" {
			list = append(list, resourceRef{host: name})
		}
	}
	return list
}

// affectedResources returns the hosts, the backup target or the app that the finding is about.
func (f finding) affectedResources() []resourceRef {
	switch {
	case len(f.hosts) > 0:
		return hostRefs(f.hosts...)
	case f.target != "":
		return []resourceRef{{target: f.target}}
	}
	return []resourceRef{{app: f.app}}
}

// tableIndex returns the index of a kind in Table, or -1.
func tableIndex(kind Kind) int {
	return slices.IndexFunc(Table, func(r TroubleDefinition) bool { return r.Kind == kind })
}

func (f finding) definition() *TroubleDefinition { return &Table[tableIndex(f.kind)] }

// ToPrint returns the troubles that a command prints unasked: warnings and worse, and the notices about open access.
func ToPrint(found []Trouble) []Trouble {
	return slices.DeleteFunc(slices.Clone(found), func(t Trouble) bool {
		i := tableIndex(t.Kind)
		return !t.Level.AtLeast(Warning) && (i < 0 || !Table[i].Exposes)
	})
}

// isTooRecentToBeCritical reports whether a trouble is too recent to be critical: it has lasted less than the TroubleDefinition.Delay of its kind.
func isTooRecentToBeCritical(t Trouble, now time.Time) bool {
	return !t.Since.IsZero() && now.Sub(t.Since) < Table[tableIndex(t.Kind)].Delay
}

// renderForUser converts the finding to a Trouble, with the level and the texts that Table defines for its kind.
func (f finding) renderForUser(now time.Time) Trouble {
	row := f.definition()
	t := Trouble{
		Kind: f.kind, Level: row.Level, Text: f.expand(row.Text), Why: f.why, Since: f.since, Output: f.output,
		App: f.app, Copy: f.copy, Hosts: f.hosts, Key: f.expand(row.Key),
	}
	if t.Key == "" {
		t.Key = strings.TrimSuffix(string(f.kind)+"/"+cmp.Or(f.app, f.expand("{name}")), "/")
	}
	if isTooRecentToBeCritical(t, now) {
		t.Level = Warning
	}
	r := f.effectiveRemedy()
	t.Advice, t.Command, t.Action, t.Harm, t.LosesSince = r.advice, r.command, r.action, r.harm, r.since
	return t
}

// effectiveRemedy returns the finding's own remedy, or else the default remedy for its kind.
func (f finding) effectiveRemedy() *remedy {
	row := f.definition()
	if f.remedy != nil || row.Command == "" {
		return cmp.Or(f.remedy, &remedy{advice: row.Advice})
	}
	args := strings.Fields(row.Command)
	for i := range args {
		args[i] = f.expand(args[i])
	}
	r := newRemedy(row.Advice, args...)
	r.harm = row.Harm
	return r
}

// expand fills the placeholders in a row's text with the finding's values. Braces within those values are left alone.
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
