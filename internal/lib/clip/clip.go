// Package clip shortens text from outside before it goes into a message. No function cuts within a character.
//
// The state machine stores the results of Prefix, To and Valid. Old logs must replay to the same state, so those results
// must not change.
package clip

import (
	"strings"
	"unicode/utf8"
)

const ellipsis = "…"

// Valid returns s without the bytes that are not UTF-8.
func Valid(s string) string { return strings.ToValidUTF8(s, "") }

// Prefix returns the valid UTF-8 in the first maxBytes bytes of s. It adds no ellipsis.
func Prefix(s string, maxBytes int) string { return Valid(s[:min(len(s), maxBytes)]) }

// To returns the Prefix of s and an ellipsis. A string that fits is returned unchanged.
func To(s string, maxBytes int) string {
	if len(s) <= maxBytes {
		return s
	}
	return Prefix(s, maxBytes) + ellipsis
}

// Tail is like To, but keeps the end of s.
func Tail(s string, maxBytes int) string {
	if len(s) <= maxBytes {
		return s
	}
	return ellipsis + Valid(s[len(s)-maxBytes:])
}

// Middle is like To, but keeps both ends of s. It suits errors, which name their cause last.
func Middle(s string, maxBytes int) string {
	if len(s) <= maxBytes {
		return s
	}
	return Prefix(s, maxBytes/2) + Tail(s, maxBytes/2)
}

// Runes shortens s to at most maxRunes characters, of which the last is an ellipsis. It suits lines on a terminal.
func Runes(s string, maxRunes int) string {
	if utf8.RuneCountInString(s) <= maxRunes {
		return s
	}
	return string([]rune(s)[:max(maxRunes-1, 0)]) + ellipsis
}

// Text shortens a name or a value from a request to 80 bytes, which include three dots.
func Text(s string) string {
	if len(s) <= 80 {
		return s
	}
	return Prefix(s, 77) + "..."
}

// Quoted shortens a user's text to 100 bytes, for quoting in a message about a file. It adds no quotes.
func Quoted(s string) string { return To(s, 100) }
