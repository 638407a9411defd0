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
	"github.com/ganglion-mesh/ganglion/internal/lib/hostconfig"
	"github.com/ganglion-mesh/ganglion/reflexes"
	"github.com/ganglion-mesh/ganglion/workload"
	"github.com/ganglion-mesh/ganglion/workload/hook"
)

const (
	// maxConcurrentHooks limits how many hook commands run on a host at once. A hook that has waited hookQueueTimeout for
	// its turn is skipped, because the problem that triggered it may be over by then.
	maxConcurrentHooks = 4
	hookQueueTimeout   = 30 * time.Second
	// hookOutputLimit is how many bytes at the end of a hook's output are kept.
	hookOutputLimit = 2 << 10
)

// runDisabledError returns the error of a host on which allow_run is off, with advice on how to turn it on.
func runDisabledError(source hostconfig.ConfigSources) error {
	return errors.New("this host runs no commands of reflexes: allow_run is off; " + source.ExplainHowToSet("*", "allow_run", "true"))
}

// hookRunner implements the "run" action of reflex rules, which executes a user-defined command (a hook).
type hookRunner struct {
	self     *mesh.Self
	freeze   FreezeStateSource
	allowRun bool
	repairs  leaderlessAllowlist
	source   hostconfig.ConfigSources
	hookTag  string
	requests *leaderRequests

	slots chan struct{} // semaphore: one element for each running hook

}

func (r *hookRunner) checkStepAllowed(_ *reflexes.Rule, step *reflexes.Rung) error {
	return r.checkCommand(step.Do)
}

// checkCommand returns why this host may not run a hook's command, or nil. A command in local_repairs needs no allow_run.
func (r *hookRunner) checkCommand(do intent.Action) error {
	if !r.allowRun && !r.repairs.allowsCommand(do) {
		return runDisabledError(r.source)
	}
	return nil
}

// run executes a rule's hook command and returns its output. The caller has already logged the start of the action to disk.
func (r *hookRunner) run(ctx context.Context, o ApprovedAction) (output string, err error) {
	if err := r.checkCommand(o.Do); err != nil {
		return "", err
	}
	h, err := o.Do.Hook()
	if err != nil {
		return "", err
	}

	select {
	case r.slots <- struct{}{}:
		defer func() { <-r.slots }()
	case <-time.After(hookQueueTimeout):
		return "", actionSkippedError{fmt.Errorf("%d other hooks are running", maxConcurrentHooks)}
	case <-ctx.Done():
		return "", actionSkippedError{ctx.Err()}
	}

	// Check for "ganglion freeze" and ask for the leader's permission only now. Earlier answers could have gone stale while
	// the hook was queued.
	if err = checkNotFrozen(r.freeze, appOf(o.On), false); err == nil && o.Class == reflexes.ClassB {
		err = r.requests.permitActionOnThisHost(ctx, o)
	}
	if err != nil {
		return "", err
	}

	out, err := hook.Run(ctx, hook.Command{
		Name: r.hookTag, Argv: h.Argv, Env: r.environment(o), User: h.User, Timeout: h.Timeout.Std(), Output: hookOutputLimit, Errors: true,
	})
	output = stripControlChars(out)
	switch {
	case err == nil:
		return output, nil
	case output == "":
		return "", fmt.Errorf("%s: %w", h.Argv[0], hookFailure(err))
	}
	return "", fmt.Errorf("%s: %w; its output: %s", h.Argv[0], hookFailure(err), output)
}

// hookProcessTag returns the name that marks this agent's hook processes. It is derived from the data directory, so no
// other agent uses it.
func hookProcessTag(dataDir string) string {
	sum := sha256.Sum256([]byte(dataDir))
	return hex.EncodeToString(sum[:6])
}

// hookFailure rewords an exec.ExitError to name the command's exit status or signal. It returns other errors unchanged.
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
func (r *hookRunner) environment(o ApprovedAction) []string {
	rule, app := api.SplitRule(o.Rule)
	facts, _ := json.Marshal(factValuesByVariable(o.Facts)) // cannot fail, because the values were already JSON
	env := []string{
		"GANGLION_HOST=" + r.self.Name, "GANGLION_REFLEX=" + rule, "GANGLION_TARGET=" + o.Target.String(),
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

// stripControlChars prepares output for an event: it removes control characters, except inner newlines
// and tabs.
func stripControlChars(out []byte) string {
	return strings.TrimSpace(strings.Map(func(r rune) rune {
		if r < ' ' && r != '\n' && r != '\t' || r == 0x7f {
			return -1
		}
		return r
	}, strings.ToValidUTF8(string(out), "")))
}
