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
	MaxPorts      = 32        // ports of an app on the network of its host
	MaxRoutes     = 256       // routes of an app
	MaxVolumes    = 16        // volumes of an app
	MaxMirrors    = 3         // hosts that keep a mirror of one copy's data
	MaxExpression = 2 << 10   // bytes of an expression
	MaxPins       = 100       // entries of Output.Pins and Output.Sources together
	MaxReasons    = 3         // measured values listed to explain one app; also the entries of Output.Missing
	MaxSpan       = 30 * 24 * Hour

	maxEnvName    = 128       // bytes of a variable's name
	maxAfter      = 32        // apps that an app starts after
	maxChecks     = 16        // checks of an app
	maxReflexes   = 32        // rules of one app
	maxActions    = 16        // actions of a reflex, and arguments of an action
	maxRules      = 32        // entries of place.require and of place.prefer
	maxPlaceHosts = 256       // entries of place.hosts
	maxOwnPorts   = 128       // ports of an app with NetworkOwn
	maxPortCount  = 1 << 15   // port numbers in all ranges of one app
	maxPeers      = 100       // copies of an app with Port.Peers, each of which uses up a service address
	maxNetworks   = 32        // networks of an app
	maxAliases    = 64        // aliases of an app in one network
	maxExtraHosts = 256       // entries of Run.ExtraHosts
	maxDNS        = 8         // name servers of an app
	maxFiles      = 64        // files and directories that an app declares
	maxContent    = 128 << 10 // bytes of File.Content
	maxSecrets    = 128       // secrets of an app
	maxMounts     = 32        // paths of the host that an app mounts
	maxTmpfs      = 32        // tmpfs mounts of an app
	maxSysctls    = 64        // sysctls of an app
	maxDevices    = 32        // devices of an app
	maxGroups     = 64        // entries of Run.Groups
	maxReads      = 2000      // entries of Output.Reads
)

var (
	labelForm  = lazyregexp.New(`^[A-Za-z0-9][A-Za-z0-9_.-]{0,62}$`)
	envForm    = lazyregexp.New(`^[A-Za-z_][A-Za-z0-9_.]*$`)
	userForm   = lazyregexp.New(`^[A-Za-z0-9_][A-Za-z0-9_.-]{0,31}$`)
	metricForm = lazyregexp.New(`^[a-zA-Z_:][a-zA-Z0-9_:]*$`)
	limitForm  = lazyregexp.New(`^[1-9][0-9]{0,4}/([0-9].*)$`)
)

// sortedKeys allocates once, unlike slices.Sorted(maps.Keys(m)). Validation and the planner call it for every app.
func sortedKeys[V any](m map[string]V) []string {
	keys := make([]string, 0, len(m))
	for k := range m {
		keys = append(keys, k)
	}
	sort.Strings(keys)
	return keys
}
