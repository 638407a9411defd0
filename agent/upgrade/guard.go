package upgrade

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
)

// Limits for deciding whether the agent is healthy after an upgrade or a rollback.
const (
	startupTimeout = 90 * time.Second // the time that the agent has to become healthy
	healthyFor     = 10 * time.Second // how long the agent must stay healthy without a restart
	maxStarts      = 3                // this many starts mean that the agent keeps crashing
	askTimeout     = 5 * time.Second
	askEvery       = 500 * time.Millisecond
)

// guard carries out an upgrade in a process of its own, and rolls it back if the new agent does not come up.
type guard struct {
	Host
	Record
	// ask reports whether the agent serves its socket, and returns an error if the agent is not healthy.
	ask func(ctx context.Context, socket string) (answers bool, err error)
	log io.Writer
}

// RunGuard continues the upgrade in dir until it has an outcome. It may be killed at any point
// and run again.
func RunGuard(dir string) error {
	g := &guard{Host: Host{Dir: dir}, ask: checkAgentHealth, log: os.Stderr}
	return g.continueUpgrade(context.Background())
}

func (g *guard) continueUpgrade(ctx context.Context) (err error) {
	if g.Record, err = g.Last(); err != nil {
		return err
	}
	switch g.Phase {
	case Prepared:
		err = g.installNew(ctx)
	case Installing:
		err = g.enterPhase(Returning, "the installation was interrupted, as by a loss of power")
	}
	if err == nil && g.Phase == Returning {
		err = g.rollBack(ctx)
	}
	if err != nil {
		return fmt.Errorf("upgrade to %s: %w", g.Version, err)
	}
	return g.cleanUp(ctx)
}

func (g *guard) enterPhase(p Phase, reason string) error {
	g.Phase, g.Reason = p, reason
	fmt.Fprintln(g.log, "upgrade to", g.Version+":", p, reason)
	return g.save(g.Record)
}

func (g *guard) installNew(ctx context.Context) error {
	if err := g.saveEarlierRelease(ctx, g.Format); err != nil {
		_ = os.RemoveAll(g.upgradePath(earlierDir)) // free the partial copy's space, because the disk may be full
		return g.enterPhase(Failed, "keep a copy of the installed release: "+err.Error()+"; nothing was changed")
	}

	if err := g.enterPhase(Installing, ""); err != nil {
		return err
	}
	before := g.lastStart(ctx).invocation
	err := g.install(ctx, g.Format, g.packageFile(g.Format))
	switch {
	case errors.Is(err, errLocked):
		return g.enterPhase(Failed, err.Error()+"; nothing was changed")
	case err != nil:
		return g.enterPhase(Returning, "the package could not be installed: "+err.Error())
	}

	if g.Answered, err = g.awaitHealthyAgent(ctx, before); err != nil {
		return g.enterPhase(Returning, "the new agent "+err.Error())
	}
	return g.enterPhase(Done, "")
}

// rollBack reinstalls the earlier release. The new agent may already have migrated stored data to a format that the earlier
// one cannot read. So if the new agent did start and the earlier one now cannot, rollBack installs the new release again.
func (g *guard) rollBack(ctx context.Context) error {
	before := g.lastStart(ctx).invocation
	recorded, err := g.restoreEarlierRelease(ctx, g.Format)
	if err != nil {
		return fmt.Errorf("restore the earlier release: %w", err) // systemd restarts this process, which then retries
	}

	now := "the earlier agent runs again"
	switch answers, err := g.awaitHealthyAgent(ctx, before); {
	case err == nil:
	case g.Answered && (!answers || errors.Is(err, errCrashes)):
		if installErr := g.install(ctx, g.Format, g.packageFile(g.Format)); installErr == nil {
			return g.enterPhase(Failed, g.Reason+"; the earlier agent "+err.Error()+", so the new one is installed again")
		}
		fallthrough
	default:
		now = "the earlier agent is back, but " + err.Error()
	}

	if !recorded {
		now += "; the package manager still lists " + g.Version + ": install a package to correct that"
	}
	return g.enterPhase(Failed, g.Reason+"; "+now)
}

// agentStart is one start of the agent by systemd.
type agentStart struct {
	invocation string // empty if systemd does not answer, or has never started the agent
	pid        string
}

// lastStart returns the agent's current or most recent start.
func (g *guard) lastStart(ctx context.Context) agentStart {
	out, err := g.run(ctx, "systemctl", "show", "--property=InvocationID,ExecMainPID", agentUnit)
	if err != nil {
		return agentStart{}
	}
	properties := map[string]string{}
	for line := range strings.Lines(out) {
		name, value, _ := strings.Cut(strings.TrimSpace(line), "=")
		properties[name] = value
	}
	return agentStart{invocation: properties["InvocationID"], pid: properties["ExecMainPID"]}
}

var errCrashes = errors.New("keeps ending")

// awaitHealthyAgent waits until the agent has restarted and has stayed healthy for a while. A restart shows as a new systemd
// invocation ID. It reports whether the restarted agent answered at all. The error's text completes the sentence "the agent
// …".
func (g *guard) awaitHealthyAgent(ctx context.Context, before string) (answered bool, _ error) {
	begun := time.Now()
	// If the old agent process is still running, restart it. The host's policy may forbid package scripts to restart
	// services, and a rollback that only copies files restarts nothing.
	if g.lastStart(ctx).invocation == before {
		_, _ = g.run(ctx, "systemctl", "daemon-reload")
		_, _ = g.run(ctx, "systemctl", "restart", "--no-block", agentUnit) // the loop below detects a failed restart
	}

	var starts []agentStart
	for healthySince := begun; ; sleep.For(ctx, askEvery) {
		latest := g.lastStart(ctx)
		answers, err := g.ask(ctx, g.Socket)
		if latest.invocation == before || latest.invocation == "" {
			answers, err = false, errors.New("systemd has not started it")
		} else if len(starts) == 0 || starts[len(starts)-1].invocation != latest.invocation {
			starts, healthySince = append(starts, latest), time.Now()
		}
		if answered = answered || answers; err != nil {
			healthySince = time.Now()
		}

		switch {
		case len(starts) >= maxStarts:
			// Skip the latest process: it may still be starting, so its last log line would not explain the crashes.
			return answered, fmt.Errorf("%w%s", errCrashes, g.lastLogLine(ctx, starts[:len(starts)-1]))
		case time.Since(healthySince) >= healthyFor:
			return true, nil
		case err == nil || time.Since(begun) < startupTimeout && ctx.Err() == nil:
		case answers:
			return answered, fmt.Errorf("did not reach the mesh within %s: %s", startupTimeout, tailAsOneLine(err.Error()))
		default:
			return answered, fmt.Errorf("did not answer within %s%s", startupTimeout, g.lastLogLine(ctx, starts))
		}
	}
}

// lastLogLine returns the last line that these processes have logged, formatted as a suffix for an error.
//
// It filters the journal by process ID. Filtering by unit is unreliable, because journald may fail to attribute the last
// lines of a process that has exited. Filtering by time would also match lines of the earlier agent.
func (g *guard) lastLogLine(ctx context.Context, starts []agentStart) string {
	if len(starts) == 0 {
		return ""
	}
	read := []string{"journalctl", "--quiet", "--boot", "--identifier=ganglion", "--lines=1", "--output=cat"}
	for _, start := range starts {
		read = append(read, "_PID="+start.pid)
	}

	_, _ = g.run(ctx, "journalctl", "--sync") // even if the sync fails, the journal may already have the line
	out, err := g.run(ctx, read...)
	if err != nil || out == "" {
		return ""
	}
	return " (its last line: " + tailAsOneLine(out) + ")"
}

// checkAgentHealth checks the agent's health, using only routes that every release has. An agent is healthy if the leader
// answers through it, and lists this host as alive.
func checkAgentHealth(ctx context.Context, socket string) (answers bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	c, err := api.Dial("unix:"+socket, nil)
	if err != nil {
		return false, err
	}
	defer c.CloseIdle()

	var v api.Version
	if err := c.Get(ctx, "/v1/version", nil, &v); err != nil {
		return false, err
	}

	var hosts []api.Host
	if err := c.Get(ctx, "/v1/hosts", nil, &hosts); err != nil {
		return true, errors.New("no leader answers through it")
	}
	if !slices.ContainsFunc(hosts, func(h api.Host) bool { return h.Name == v.Host && h.Status == "alive" }) {
		return true, errors.New("the leader does not have this host as alive")
	}
	return true, nil
}
