package intent

import (
	"fmt"
	"sort"
	"strconv"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/lib/lazyregexp"
)

// The size limits of declarations. They keep a declaration small enough to store in one Raft log entry and to send to a
// host. They also make hostile input cheap to refuse.
const (
	MaxSpec       = 256 << 10 // JSON bytes of one app or reflex
	MaxIntents    = 1 << 20   // JSON bytes of all declarations in one apply
	MaxApps       = 1000      // apps in one apply; the same limit applies to each other kind
	MaxCopies     = 10000     // copies of one app
	MaxName       = 63        // bytes of any name
	MaxArgv       = 256       // arguments of a command, including the program
	MaxWord       = 32 << 10  // bytes of one command-line argument or one environment value
	MaxEnv        = 1024      // environment variables
	MaxEnvName    = 128       // bytes of a variable's name
	MaxPorts      = 32        // ports of an app
	MaxAfter      = 32        // apps that an app starts after
	MaxChecks     = 16        // checks of an app
	MaxReflexes   = 32        // automation rules (App.Reflexes) of one app
	MaxActions    = 16        // actions of a reflex, and arguments of an action
	MaxRules      = 32        // entries of place.require and of place.prefer
	MaxExpression = 2 << 10   // bytes of an expression
	MaxText       = 1 << 10   // bytes of a path, user, signal and the like
	MaxSpan       = 30 * 24 * Hour
)

var (
	nameForm   = lazyregexp.New(`^[a-z0-9][a-z0-9-]{0,62}$`)
	labelForm  = lazyregexp.New(`^[A-Za-z0-9][A-Za-z0-9_.-]{0,62}$`)
	envForm    = lazyregexp.New(`^[A-Za-z_][A-Za-z0-9_.]*$`)
	userForm   = lazyregexp.New(`^[A-Za-z0-9_][A-Za-z0-9_.-]{0,31}$`)
	digestForm = lazyregexp.New(`^sha256:[0-9a-f]{64}$`)
	metricForm = lazyregexp.New(`^[a-zA-Z_:][a-zA-Z0-9_:]*$`)
	limitForm  = lazyregexp.New(`^[1-9][0-9]{0,4}/([0-9].*)$`)
)

// CheckName returns an error if s is not a valid name for an app, a port, a reflex, a host or a mesh.
func CheckName(s string) error {
	switch {
	case s == "":
		return fmt.Errorf("a name is required")
	case len(s) > MaxName:
		return fmt.Errorf("the name %s has %d characters; at most %d are allowed", quote(s), len(s), MaxName)
	case !nameForm().MatchString(s):
		return fmt.Errorf("%s is not a name: use a-z, 0-9 and '-', and begin with a letter or digit", quote(s))
	}
	return nil
}

// quote quotes s for a message of one line, cut to a length that stays
// readable.
func quote(s string) string {
	const maxLen = 40
	if len(s) > maxLen {
		return strconv.Quote(s[:maxLen]) + "…"
	}
	return strconv.Quote(s)
}

// allowedValuesHint returns the hint "want a, b or c" for an error message, and suggests the allowed word that was probably meant.
func allowedValuesHint(word string, allowed []string) string {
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

func sortedKeys[V any](m map[string]V) []string {
	keys := make([]string, 0, len(m))
	for k := range m {
		keys = append(keys, k)
	}
	sort.Strings(keys)
	return keys
}
