// Package subjects builds the NATS subjects of events, and matches them against patterns.
package subjects

import (
	"fmt"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/events"
)

// Root is the first token of every NATS subject of ganglion.
const Root = "ganglion"

// NATSSubject is where an event is published: ganglion.<mesh>.<subject>.<what>,
// with the slashes of the CloudEvents subject as dots.
func NATSSubject(mesh string, e events.Event) string {
	return Root + "." + mesh + "." + RelativeSubject(e)
}

// RelativeSubject is the part of the NATS subject after ganglion.<mesh>., which a Filter matches.
func RelativeSubject(e events.Event) string {
	_, what, _ := strings.Cut(e.Kind(), ".")
	return strings.ReplaceAll(e.Subject, "/", ".") + "." + what
}

// Filter selects events by a NATS subject pattern without its
// ganglion.<mesh>. prefix: tokens, "*" for one token, ">" for one or more at
// the end. The zero Filter selects everything. It is safe for concurrent use.
type Filter struct{ tokens []string }

// CompileFilter parses a pattern. The empty pattern selects everything. A pattern that no event can match is an error,
// because it would silently select nothing.
func CompileFilter(pattern string) (Filter, error) {
	if pattern == "" {
		return Filter{}, nil
	}
	tokens := strings.Split(pattern, ".")
	for i, t := range tokens {
		if t == "" || strings.ContainsAny(t, " \t\r\n/") || (t == ">" && i < len(tokens)-1) ||
			(len(t) > 1 && strings.ContainsAny(t, "*>")) {
			return Filter{}, fmt.Errorf("parse filter %q: it is not a subject pattern; write for example app.web.> or host.*.failed", pattern)
		}
	}
	for _, k := range events.Catalogue() {
		form := append(strings.Split(k.Subject, "/"), k.What())
		if patternCanMatchTemplate(tokens, form) {
			return Filter{tokens: tokens}, nil
		}
	}
	return Filter{}, fmt.Errorf("parse filter %q: no event has such a subject; write for example app.web.> or host.*.failed", pattern)
}

// Match reports whether the filter selects the event.
func (f Filter) Match(e events.Event) bool { return f.MatchKind(e.Subject, e.Kind()) }

// MatchKind reports whether the filter selects the events with a subject such as "app/web/2" and a kind such as "app.started".
func (f Filter) MatchKind(subject, kind string) bool {
	if len(f.tokens) == 0 {
		return true
	}

	// Hosts call this for each stored record, so it builds no list of tokens.
	pattern := f.tokens
	for more := true; more; pattern = pattern[1:] {
		var token string
		token, subject, more = strings.Cut(subject, "/")
		if len(pattern) == 1 || pattern[0] != "*" && pattern[0] != token {
			return pattern[0] == ">"
		}
	}
	_, what, _ := strings.Cut(kind, ".")
	return MatchTokens(pattern, []string{what})
}

// String is the pattern; empty selects everything.
func (f Filter) String() string { return strings.Join(f.tokens, ".") }

// Pattern returns the filter's NATS subscription, below ganglion.<mesh>.
func (f Filter) Pattern() string {
	if len(f.tokens) == 0 {
		return ">"
	}
	return f.String()
}

// MatchTokens reports whether the tokens of a pattern match those of a subject.
func MatchTokens(pattern, tokens []string) bool {
	for i, p := range pattern {
		if p == ">" {
			return len(tokens) > i
		}
		if i >= len(tokens) || (p != "*" && p != tokens[i]) {
			return false
		}
	}
	return len(pattern) == len(tokens)
}

// patternCanMatchTemplate reports whether the pattern matches at least one subject of the given form, in which "*" stands for
// any name.
func patternCanMatchTemplate(pattern, subjectTemplate []string) bool {
	filled := slices.Clone(subjectTemplate)
	for i, t := range filled {
		if t == "*" && i < len(pattern) && ValidName(pattern[i]) {
			filled[i] = pattern[i]
		}
	}
	return MatchTokens(pattern, filled)
}

// ValidName reports whether s is a valid name in a mesh. Such a name cannot add tokens, wildcards or escapes to a
// NATS subject.
func ValidName(s string) bool {
	if s == "" || len(s) > 63 || s[0] == '-' {
		return false
	}
	for i := range len(s) {
		c := s[i]
		if (c < 'a' || c > 'z') && (c < '0' || c > '9') && c != '-' {
			return false
		}
	}
	return true
}
