// Package phrase builds English sentences and command lines from names and reasons.
package phrase

import (
	"cmp"
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/ganglion-mesh/ganglion/internal/lib/lazyregexp"
	"github.com/ganglion-mesh/ganglion/internal/lib/shellquote"
)

// MaxListed is the number of names that a sentence lists.
const MaxListed = 4

// List joins names: "a", "a and b", "a, b, c and 7 more".
func List(names []string) string {
	last := len(names) - 1
	switch {
	case last < 1:
		return strings.Join(names, "")
	case len(names) > MaxListed:
		return fmt.Sprintf("%s and %d more", strings.Join(names[:MaxListed-1], ", "), len(names)-MaxListed+1)
	}
	return strings.Join(names[:last], ", ") + " and " + names[last]
}

// CompareNames orders names alphabetically, but compares a trailing number by its value: h2 before h10.
func CompareNames(a, b string) int {
	const digits = "0123456789"
	return cmp.Or(cmp.Compare(strings.TrimRight(a, digits), strings.TrimRight(b, digits)), len(a)-len(b), cmp.Compare(a, b))
}

// Plural returns the singular form if n is 1, and the plural form otherwise.
func Plural(n int, one, many string) string {
	if n == 1 {
		return one
	}
	return many
}

// Count returns a number with its noun.
func Count(n int, one, many string) string { return fmt.Sprint(n, " ", Plural(n, one, many)) }

// FormatHostList returns host names as the subject of a sentence: "Host h1" or "Hosts h1 and h2".
func FormatHostList(names []string) string {
	return Plural(len(names), "Host ", "Hosts ") + List(names)
}

// FormatAsSentence turns a reason string from the API into a sentence, with a capital letter and a full stop. A first word that may
// be a name, such as "web/0" or "h2", is not capitalized.
func FormatAsSentence(s string) string {
	if s = strings.Join(strings.Fields(s), " "); s == "" {
		return ""
	}
	if word, _, _ := strings.Cut(s, " "); word != "ganglion" && !strings.ContainsFunc(word, func(r rune) bool { return !unicode.IsLetter(r) }) {
		first, size := utf8.DecodeRuneInString(s)
		s = string(unicode.ToUpper(first)) + s[size:]
	}
	return strings.TrimSuffix(s, ".") + "."
}

// JoinSentences joins two sentences, of which either may be empty.
func JoinSentences(first, second string) string { return strings.TrimSpace(first + " " + second) }

// FormatCommand returns a ganglion command line that is safe to paste into a shell. Arguments come from other hosts, so it
// quotes those that are not plain names.
func FormatCommand(args ...string) string {
	return shellquote.Join(append([]string{"ganglion"}, args...)...)
}

// escapes matches the colour and cursor codes of a terminal.
var escapes = lazyregexp.New(`\x1b\[[0-9;?]*[ -/]*[@-~]`)

// Printable returns one line of text that cannot control a terminal or reorder the text around
// it. It drops colour codes and the final line break, and replaces other control characters.
func Printable(s string) string {
	if s = strings.TrimRight(s, "\r\n"); strings.Contains(s, "\x1b") {
		s = escapes().ReplaceAllString(s, "")
	}
	return strings.Map(func(r rune) rune {
		switch {
		case unicode.IsSpace(r):
			return ' '
		case unicode.IsControl(r) || unicode.Is(unicode.Bidi_Control, r):
			return utf8.RuneError
		}
		return r
	}, strings.ReplaceAll(s, "\t", "    "))
}
