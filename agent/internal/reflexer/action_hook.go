package reflexer

import (
	"context"
	"encoding/json"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/admit"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/hook"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

const (
	// maxConcurrentHooks limits how many hook commands run on a host at once. A hook that has waited hookQueueTimeout for
	// its turn is skipped, because the problem that triggered it may be over by then.
	maxConcurrentHooks = 4
	hookQueueTimeout   = 30 * time.Second
	// hookOutputLimit is how many bytes at the end of a hook's output are kept.
	hookOutputLimit = 2 << 10
)

// hookRunner implements the "run" action of reflex rules, which executes a user-defined command (a hook).
type hookRunner struct {
	self     *mesh.Self
	freeze   FreezeStateSource
	consents consents
	host     hostAccess
	requests *leaderRequests

	// The semaphores have one element for each running hook. Reactions have their own, so that they delay no repair.
	slots, reactionSlots chan struct{}
}

func (r *hookRunner) checkStepAllowed(rule *reflexes.Rule, step *reflexes.Rung) error {
	return r.consents.checkCommand(step.Do, rule.LocalRepair)
}

// run executes a rule's hook command and returns its output. The caller has already logged the start of the action to disk.
func (r *hookRunner) run(ctx context.Context, o ApprovedAction) (output string, err error) {
	if err := r.consents.checkCommand(o.Do, o.LocalRepair); err != nil {
		return "", err
	}
	h, err := o.Do.Hook()
	if err != nil {
		return "", err
	}

	slots := r.slots
	if o.Reaction {
		slots = r.reactionSlots
	}
	select {
	case slots <- struct{}{}:
		defer func() { <-slots }()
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

	result := r.host.runActionCommand(ctx, o.Rule, hook.Command{
		Argv: h.Argv, Env: r.environment(o), User: h.User, Timeout: h.Timeout.Std(), Output: hookOutputLimit, Errors: true,
	})
	output = stripControlChars(result.Output)
	switch {
	case result.Err() == nil:
		return output, nil
	case output == "":
		return "", fmt.Errorf("%s: %w", h.Argv[0], result.Err())
	}
	return "", fmt.Errorf("%s: %w; its output: %s", h.Argv[0], result.Err(), output)
}

// environment returns the environment variables of a hook.
func (r *hookRunner) environment(o ApprovedAction) []string {
	rule, app := admit.SplitRule(o.Rule)
	facts, _ := json.Marshal(factValuesByVariable(o.Facts, o.Target)) // cannot fail, because the values were already JSON
	env := []string{
		"GANGLION_HOST=" + r.self.Name, "GANGLION_REFLEX=" + rule, "GANGLION_TARGET=" + o.Target.String(),
		"GANGLION_ACT=" + strconv.FormatUint(uint64(o.ID), 10), "GANGLION_FACTS=" + string(facts),
	}
	if app != "" {
		env = append(env, "GANGLION_APP="+app)
	} else if app := appOf(o.On); app != "" {
		env = append(env, "GANGLION_APP="+app)
	}
	if o.Target.Scope == reflexes.ScopePeer {
		env = append(env, "GANGLION_PEER="+o.Target.Name)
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
	}, clip.Valid(string(out))))
}
