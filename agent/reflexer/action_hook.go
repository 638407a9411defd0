package reflexer

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"os/exec"
	"strconv"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/mesh"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/hostconfig"
	"github.com/ganglion-mesh/ganglion/reflexes"
	"github.com/ganglion-mesh/ganglion/workload"
	"github.com/ganglion-mesh/ganglion/workload/hook"
)

const (
	// hooksAtOnce is how many hooks run on a host at a time. Others wait for hookPatience and are
	// then held back, because their incident may be over.
	hooksAtOnce  = 4
	hookPatience = 30 * time.Second
	// hookOutput is how much of the end of a hook's output is kept.
	hookOutput = 2 << 10
)

// noRun returns why a host runs no commands of reflexes.
func noRun(source hostconfig.Source) error {
	return errors.New("this host runs no commands of reflexes: allow_run is off; " + source.Advice("*", "allow_run", "true"))
}

// hooks runs the commands of run actions.
type hooks struct {
	self     *mesh.Self
	freeze   Freeze
	allowRun bool
	repairs  localRepairs
	source   hostconfig.Source
	hookTag  string
	requests *leaderRequests

	slots chan struct{} // one for each hook that runs

}

func (x *hooks) check(_ *reflexes.Rule, step *reflexes.Rung) error { return x.mayRun(step.Do) }

// mayRun returns why this host does not run a command, or nil. A local repair needs no allow_run.
func (x *hooks) mayRun(do intent.Action) error {
	if !x.allowRun && !x.repairs.coverCommand(do) {
		return noRun(x.source)
	}
	return nil
}

// run runs the command of a run action and returns its output. The action's record is already on disk.
func (x *hooks) run(ctx context.Context, o Order) (said string, err error) {
	if err := x.mayRun(o.Do); err != nil {
		return "", err
	}
	h, err := o.Do.Hook()
	if err != nil {
		return "", err
	}
	select {
	case x.slots <- struct{}{}:
		defer func() { <-x.slots }()
	case <-time.After(hookPatience):
		return "", notDoneError{fmt.Errorf("%d other hooks are running", hooksAtOnce)}
	case <-ctx.Done():
		return "", notDoneError{ctx.Err()}
	}
	if err = unfrozen(x.freeze, appOf(o.On), false); err == nil && o.Class == reflexes.ClassB {
		err = x.requests.permitLocal(ctx, o)
	}
	if err != nil {
		return "", err
	}
	out, err := hook.Run(ctx, hook.Command{
		Name: x.hookTag, Argv: h.Argv, Env: x.environment(o), User: h.User, Timeout: h.Timeout.Std(), Output: hookOutput, Errors: true,
	})
	said = plainText(out)
	switch {
	case err == nil:
		return said, nil
	case said == "":
		return "", fmt.Errorf("%s: %w", h.Argv[0], hookFailure(err))
	}
	return "", fmt.Errorf("%s: %w; its output: %s", h.Argv[0], hookFailure(err), said)
}

// hookTag returns a name for this agent's hooks that no other agent uses.
func hookTag(dataDir string) string {
	sum := sha256.Sum256([]byte(dataDir))
	return hex.EncodeToString(sum[:6])
}

// hookFailure says how a command failed.
func hookFailure(err error) error {
	exit, ok := errors.AsType[*exec.ExitError](err)
	switch {
	case !ok:
		return err
	case exit.Exited():
		return fmt.Errorf("it ended with status %d", exit.ExitCode())
	}
	return fmt.Errorf("it was ended by a signal: %w", exit)
}

// environment returns the environment variables of a hook.
func (x *hooks) environment(o Order) []string {
	rule, app := api.SplitRule(o.Rule)
	facts, _ := json.Marshal(factsOf(o.Facts)) // the values came from JSON
	env := []string{
		"GANGLION_HOST=" + x.self.Name, "GANGLION_REFLEX=" + rule, "GANGLION_TARGET=" + o.Target.String(),
		"GANGLION_ACT=" + strconv.FormatUint(uint64(o.ID), 10), "GANGLION_FACTS=" + string(facts),
	}
	if app != "" {
		env = append(env, "GANGLION_APP="+app)
	} else if app := appOf(o.On); app != "" {
		env = append(env, "GANGLION_APP="+app)
	}
	if id, err := workload.ParseCopyID(o.Target.Name); err == nil {
		env = append(env, "GANGLION_COPY="+strconv.Itoa(id.N))
	}
	return env
}

// plainText prepares output for an event: it removes control characters, except inner newlines
// and tabs.
func plainText(out []byte) string {
	return strings.TrimSpace(strings.Map(func(r rune) rune {
		if r < ' ' && r != '\n' && r != '\t' || r == 0x7f {
			return -1
		}
		return r
	}, strings.ToValidUTF8(string(out), "")))
}
