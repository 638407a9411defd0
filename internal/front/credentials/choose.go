package credentials

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/textfile"
)

// The variables that choose an agent.
const (
	AddrVar  = "GANGLION_ADDR"
	LoginVar = "GANGLION_LOGIN"
)

// Local stands for the agent of this machine, wherever a login can be named.
const Local = "local"

// Target is the agent, or the choice of agents, that a command calls.
type Target struct {
	// Addr is an address or a list of addresses, as the user gave it. If it is empty, the command calls
	// the hosts of Login, or without one the default socket.
	Addr  string
	Login *Login    // whose credentials are in Files; nil: none
	Files [3]string // the paths for Vars; empty where there is none
}

// Remote reports whether the command calls mesh ports.
func (t Target) Remote() bool { return t.Login != nil || isRemote(t.Addr) }

// IsHost reports whether an agent runs on this machine or has run there. The socket alone is no
// sign: a command must not go to another mesh while the agent restarts.
func IsHost() bool { return exists("/run/ganglion/agent.sock") || exists("/var/lib/ganglion") }

func exists(path string) bool {
	_, err := os.Lstat(path)
	return !errors.Is(err, fs.ErrNotExist)
}

// Choose returns the target for an address and the name of a login, which both may be empty. Either
// takes precedence over the variables, and those over the default login. isHost is IsHost.
func Choose(getenv func(string) string, addr, name string, isHost bool) (Target, error) {
	vars := [3]string{getenv(Vars[0]), getenv(Vars[1]), getenv(Vars[2])}
	switch {
	case name != "":
		vars = [3]string{}
	case addr == "":
		addr, name = getenv(AddrVar), getenv(LoginVar)
	case isRemote(addr):
		name = getenv(LoginVar)
	}
	t, hasVars := Target{Addr: addr}, vars != [3]string{}
	switch {
	case name == Local && isRemote(addr), name != Local && name != "" && addr != "" && !isRemote(addr):
		return t, fmt.Errorf("choose agent: login %s does not go with the address %s; unset %s or %s", textfile.AsTyped(name), textfile.AsTyped(addr), LoginVar, AddrVar)
	case name == Local, addr != "" && !isRemote(addr):
		return t, nil
	case name != "" && hasVars:
		return t, fmt.Errorf("choose agent: %s and %s both name credentials; unset one", LoginVar, strings.Join(Vars[:], ", "))
	case hasVars: // two sets of credentials never mix
		if addr != "" {
			t.Files = vars
		}
		return t, nil
	}
	l, err := Open(getenv).choose(addr, name, isHost)
	if l != nil {
		t.Login, t.Files = l, l.Files()
	}
	return t, err
}

func isRemote(addr string) bool { return strings.HasPrefix(strings.TrimSpace(addr), "https:") }

// choose returns the login for a command, or nil.
func (s Store) choose(addr, name string, isHost bool) (*Login, error) {
	all := s.List()
	if addr != "" && name == "" {
		return forAddress(all, addr, s.Default()), nil
	}
	name = cmp.Or(name, s.Default())
	switch usable := slices.DeleteFunc(slices.Clone(all), func(l Login) bool { return l.Addr == "" && l.Damage == nil }); {
	case name == Local, name == "" && (isHost || len(usable) == 0):
		return nil, nil
	case name == "" && len(usable) > 1 && usable[0].Dir != s.dir:
		return nil, errors.New("choose agent: there are several logins and no default; run ganglion logins use NAME")
	case name == "":
		name = usable[0].Name
	}
	l, err := s.Find(name)
	switch {
	case err != nil:
		return nil, err
	case addr != "":
	case l.Damage != nil:
		return nil, fmt.Errorf("read login %s: %w; run ganglion login HOST --as %[1]s", l.Name, l.Damage)
	case l.Addr == "":
		return nil, fmt.Errorf("read login %s: it has no address; run ganglion login HOST --as %[1]s", l.Name)
	}
	return &l, nil
}

// forAddress returns a login that knows the first of a list of addresses, or else the default one,
// or else the first one.
func forAddress(all []Login, addrs, standard string) *Login {
	first, _, _ := strings.Cut(addrs, ",")
	first = strings.TrimSuffix(strings.TrimPrefix(strings.TrimSpace(first), "https://"), "/")
	knows := func(l Login) bool {
		return l.Addr == first || slices.ContainsFunc(l.Hosts, func(h Host) bool { return h.Addr == first })
	}
	isDefault := func(l Login) bool { return l.Name == standard }
	for _, fits := range []func(Login) bool{func(l Login) bool { return knows(l) && isDefault(l) }, knows, isDefault, func(Login) bool { return true }} {
		if i := slices.IndexFunc(all, fits); i >= 0 {
			return &all[i]
		}
	}
	return nil
}
