package syntax

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/lib/lazyregexp"
)

// The limits of the strings in a declaration.
const (
	MaxName = 63      // bytes of any name
	MaxText = 1 << 10 // bytes of a path, user, signal and the like
)

var nameForm = lazyregexp.New(`^[a-z0-9][a-z0-9-]{0,62}$`)

// DigestForm matches the digest of a package.
var DigestForm = lazyregexp.New(`^sha256:[0-9a-f]{64}$`)

// CheckName returns an error if s is not a valid name for an app, a port, a reflex, a host or a mesh.
func CheckName(s string) error {
	switch {
	case s == "":
		return fmt.Errorf("a name is required")
	case len(s) > MaxName:
		return fmt.Errorf("the name %s has %d characters; at most %d are allowed", Quote(s), len(s), MaxName)
	case !nameForm().MatchString(s):
		return fmt.Errorf("%s is not a name: use a-z, 0-9 and '-', and begin with a letter or digit", Quote(s))
	}
	return nil
}

// Quote quotes s for a message of one line, cut to a length that stays
// readable.
func Quote(s string) string {
	const maxLen = 40
	if len(s) > maxLen {
		return strconv.Quote(clip.Prefix(s, maxLen)) + "…"
	}
	return strconv.Quote(s)
}

// AllowedValuesHint returns the hint "want a, b or c" for an error message, and suggests the allowed word that was probably meant.
func AllowedValuesHint(word string, allowed []string) string {
	list := strings.Join(allowed, ", ")
	if i := strings.LastIndex(list, ", "); i >= 0 {
		list = list[:i] + " or " + list[i+2:]
	}
	if near := Nearest(word, allowed); near != "" {
		return "want " + list + "; did you mean " + strconv.Quote(near) + "?"
	}
	return "want " + list
}

// Nearest returns the entry of allowed that is closest to word, for a "did you mean" hint. It returns "" if none is close.
func Nearest(word string, allowed []string) string {
	best, least := "", 3 // at most two edits
	if len(word) > MaxName {
		return ""
	}
	for _, a := range allowed {
		if d := Distance(strings.ToLower(word), strings.ToLower(a)); d < least && d < len(a) {
			best, least = a, d
		}
	}
	return best
}

// Distance returns the Levenshtein distance of a and b, in O(len(a)*len(b)) time.
func Distance(a, b string) int {
	row := make([]int, len(b)+1)
	for j := range row {
		row[j] = j
	}
	for i := range len(a) {
		diagonal := row[0]
		row[0] = i + 1
		for j := range len(b) {
			change := diagonal
			if a[i] != b[j] {
				change++
			}
			diagonal = row[j+1]
			row[j+1] = min(change, diagonal+1, row[j]+1)
		}
	}
	return row[len(b)]
}
