package login

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
)

// The environment variables that choose the agent which a command calls.
const (
	AddrVar  = "GANGLION_ADDR"
	LoginVar = "GANGLION_LOGIN"
)

// Local is the pseudo login name that selects the agent of this machine.
const Local = "local"

// AgentEndpoint describes the agent that a command calls: its address or login, and the credentials to use.
type AgentEndpoint struct {
	// Addr is an address or a list of addresses, as the user gave it. If it is empty, the command calls the hosts of Login,
	// or the default unix socket if Login is nil.
	Addr  string
	Login *Login    // the login whose credentials are in Files; nil if there is none
	Files [3]string // the paths of the certificate, the key and the CA; empty if there are none
}

// Remote reports whether the target is reached over https rather than through a unix socket.
func (e AgentEndpoint) Remote() bool { return e.Login != nil || isRemote(e.Addr) }

// HasLocalAgent reports whether an agent runs on this machine or has run here. The socket disappears while the agent restarts, so
// the data directory counts too. Otherwise a command run at that moment could fall back to a saved login, and act on a
// different mesh.
func HasLocalAgent() bool {
	return pathExists("/run/ganglion/agent.sock") || pathExists("/var/lib/ganglion")
}

func pathExists(path string) bool {
	_, err := os.Lstat(path)
	return !errors.Is(err, fs.ErrNotExist)
}

// Choose selects the agent that a command calls. addr is an address and name is a login's name; either may be empty. These
// arguments override the environment variables, which override the default login. hasLocalAgent is the result of HasLocalAgent.
func Choose(getenv func(string) string, addr, name string, hasLocalAgent bool) (AgentEndpoint, error) {
	vars := [3]string{getenv(Vars[0]), getenv(Vars[1]), getenv(Vars[2])}
	switch {
	case name != "":
		vars = [3]string{}
	case addr == "":
		addr, name = getenv(AddrVar), getenv(LoginVar)
	case isRemote(addr):
		name = getenv(LoginVar)
	}

	t, hasVars := AgentEndpoint{Addr: addr}, vars != [3]string{}
	switch {
	case name == Local && isRemote(addr), name != Local && name != "" && addr != "" && !isRemote(addr):
		return t, fmt.Errorf("choose agent: login %s does not go with the address %s; unset %s or %s",
			textfile.QuoteArgForMessage(name), textfile.QuoteArgForMessage(addr), LoginVar, AddrVar)
	case name == Local, addr != "" && !isRemote(addr):
		return t, nil
	case name != "" && hasVars:
		return t, fmt.Errorf("choose agent: %s and %s both name credentials; unset one", LoginVar, strings.Join(Vars[:], ", "))
	case hasVars: // never mix the credentials of the environment with those of a login
		if addr != "" {
			t.Files = vars
		}
		return t, nil
	}

	l, err := Open(getenv).chooseLogin(addr, name, hasLocalAgent)
	if l != nil {
		t.Login, t.Files = l, l.Files()
	}
	return t, err
}

func isRemote(addr string) bool { return strings.HasPrefix(strings.TrimSpace(addr), "https:") }

// chooseLogin returns the login that a command uses, or nil if it uses none.
func (s Store) chooseLogin(addr, name string, hasLocalAgent bool) (*Login, error) {
	all := s.List()
	if addr != "" && name == "" {
		return loginForAddress(all, addr, s.Default()), nil
	}

	name = cmp.Or(name, s.Default())
	switch usable := slices.DeleteFunc(slices.Clone(all), func(l Login) bool { return l.Addr == "" && l.Damage == nil }); {
	case name == Local, name == "" && (hasLocalAgent || len(usable) == 0):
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

// loginForAddress picks the saved login to use for a comma-separated address list. It prefers a login whose mesh has a host
// at the first address. Otherwise it returns the default login or, failing that, any saved login.
func loginForAddress(logins []Login, addrs, defaultName string) *Login {
	first, _, _ := strings.Cut(addrs, ",")
	first = strings.TrimSuffix(strings.TrimPrefix(strings.TrimSpace(first), "https://"), "/")
	hasAddress := func(l Login) bool {
		return l.Addr == first || slices.ContainsFunc(l.Hosts, func(h Host) bool { return h.Addr == first })
	}
	isDefault := func(l Login) bool { return l.Name == defaultName }
	for _, fits := range []func(Login) bool{func(l Login) bool { return hasAddress(l) && isDefault(l) }, hasAddress, isDefault, func(Login) bool { return true }} {
		if i := slices.IndexFunc(logins, fits); i >= 0 {
			return &logins[i]
		}
	}
	return nil
}
