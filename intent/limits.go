package intent

import (
	"sort"

	"github.com/ganglion-mesh/ganglion/internal/lib/lazyregexp"
)

// The size limits of declarations. They keep a declaration small enough to store in one Raft log entry and to send to a
// host. They also make hostile input cheap to refuse.
const (
	MaxSpec       = 256 << 10 // JSON bytes of one app or reflex
	MaxIntents    = 1 << 20   // JSON bytes of all declarations in one apply
	MaxApps       = 1000      // apps in one apply; the same limit applies to each other kind
	MaxCopies     = 10000     // copies of one app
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
	MaxSpan       = 30 * 24 * Hour
)

var (
	labelForm  = lazyregexp.New(`^[A-Za-z0-9][A-Za-z0-9_.-]{0,62}$`)
	envForm    = lazyregexp.New(`^[A-Za-z_][A-Za-z0-9_.]*$`)
	userForm   = lazyregexp.New(`^[A-Za-z0-9_][A-Za-z0-9_.-]{0,31}$`)
	metricForm = lazyregexp.New(`^[a-zA-Z_:][a-zA-Z0-9_:]*$`)
	limitForm  = lazyregexp.New(`^[1-9][0-9]{0,4}/([0-9].*)$`)
)

func sortedKeys[V any](m map[string]V) []string {
	keys := make([]string, 0, len(m))
	for k := range m {
		keys = append(keys, k)
	}
	sort.Strings(keys)
	return keys
}
