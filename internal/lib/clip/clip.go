// Package clip shortens text from outside before it goes into a message.
package clip

import "strings"

// Text returns s, cut to 80 bytes.
func Text(s string) string {
	if len(s) > 80 {
		return s[:77] + "..."
	}
	return s
}

// To truncates s to the given number of bytes, keeping it valid UTF-8, and appends an ellipsis. A string that fits is
// returned unchanged.
func To(s string, maxBytes int) string {
	if len(s) > maxBytes {
		return strings.ToValidUTF8(s[:maxBytes], "") + "…"
	}
	return s
}

// Quoted shortens a user's text to 100 bytes, for quoting in a message about a file. It adds no quotes.
func Quoted(s string) string { return To(s, 100) }
