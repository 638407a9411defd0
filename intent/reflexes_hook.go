package intent

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// Hook is the command that the run action of a reflex executes.
type Hook struct {
	Argv    []string // the program, by its absolute path, and its arguments; no shell sees them
	User    string   // the user that runs the program; if empty, an unprivileged user
	Timeout Duration // after this time the program is killed, with all its child processes
}

// The default and the longest timeout of a Hook.
const (
	defaultHookTimeout = 30 * Second
	maxHookTimeout     = 4 * Minute
)

// Hook returns the command that an action of the kind "run" executes. Action.Target is the program. In Action.Args, the keys
// "1", "2", … hold its arguments, and "user" and "timeout" are optional settings.
func (a Action) Hook() (Hook, error) {
	h := Hook{Argv: []string{a.Target}, User: a.Args["user"], Timeout: defaultHookTimeout}
	if !strings.HasPrefix(a.Target, "/") {
		return h, fmt.Errorf("%s is not the absolute path of a program on the hosts", syntax.Quote(a.Target))
	}

	named := []string{"user", "timeout"}
	for n := 1; ; n++ {
		word, ok := a.Args[strconv.Itoa(n)]
		if !ok {
			break
		}
		h.Argv, named = append(h.Argv, unescapeLiteral(word)), append(named, strconv.Itoa(n))
	}
	if err := a.checkArgNames(named...); err != nil {
		return h, err
	}

	if h.User != "" && !userForm().MatchString(h.User) {
		return h, fmt.Errorf("user %s is not the name or number of a user", syntax.Quote(h.User))
	}
	if s := a.Args["timeout"]; s != "" {
		if err := h.Timeout.UnmarshalText([]byte(s)); err != nil {
			return h, err
		}
		if h.Timeout < 100*Millisecond || h.Timeout > maxHookTimeout {
			return h, fmt.Errorf("timeout = %s is out of bounds; want 100ms to %s", syntax.Quote(s), maxHookTimeout)
		}
	}
	return h, nil
}
