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
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

// Limits for deciding whether the agent is healthy after an upgrade or a rollback.
const (
	startupTimeout      = 90 * time.Second // the time that the agent has to become healthy
	healthyFor          = 10 * time.Second // how long the agent must stay healthy without a restart
	maxStarts           = 3                // this many starts mean that the agent keeps crashing
	healthCheckTimeout  = 5 * time.Second
	healthCheckInterval = 500 * time.Millisecond
)

// upgradeSupervisor carries out an upgrade in a process of its own, and rolls it back if the new agent does not come up.
type upgradeSupervisor struct {
	Host
	Record
	// checkHealth reports whether the agent serves its socket, and returns an error if the agent is not healthy.
	checkHealth func(ctx context.Context, socket string) (answers bool, err error)
	log         io.Writer
}

// SuperviseUpgrade continues the upgrade in dir until it has an outcome. It may be killed at any point
// and run again.
func SuperviseUpgrade(dir string) error {
	g := &upgradeSupervisor{Host: Host{Dir: dir}, checkHealth: checkAgentHealth, log: os.Stderr}
	return g.continueUpgrade(context.Background())
}

func (s *upgradeSupervisor) continueUpgrade(ctx context.Context) (err error) {
	if s.Record, err = s.LastUpgrade(); err != nil {
		return err
	}
	switch s.Phase {
	case Prepared:
		err = s.installNew(ctx)
	case Installing:
		err = s.enterPhase(Returning, "the installation was interrupted, as by a loss of power")
	}
	if err == nil && s.Phase == Returning {
		err = s.rollBack(ctx)
	}
	if err != nil {
		return fmt.Errorf("upgrade to %s: %w", s.Version, err)
	}
	return s.cleanUp(ctx)
}

func (s *upgradeSupervisor) enterPhase(p Phase, reason string) error {
	s.Phase, s.Reason = p, reason
	fmt.Fprintln(s.log, "upgrade to", s.Version+":", p, reason)
	return s.save(s.Record)
}

func (s *upgradeSupervisor) installNew(ctx context.Context) error {
	if err := s.saveEarlierRelease(ctx, s.Format); err != nil {
		_ = os.RemoveAll(s.upgradePath(earlierDir)) // free the partial copy's space, because the disk may be full
		return s.enterPhase(Failed, "keep a copy of the installed release: "+err.Error()+"; nothing was changed")
	}

	if err := s.enterPhase(Installing, ""); err != nil {
		return err
	}
	before := s.latestAgentInvocation(ctx).invocation
	err := s.install(ctx, s.Format, s.packageFile(s.Format))
	switch {
	case errors.Is(err, errLocked):
		return s.enterPhase(Failed, err.Error()+"; nothing was changed")
	case err != nil:
		return s.enterPhase(Returning, "the package could not be installed: "+err.Error())
	}

	if s.Answered, err = s.awaitHealthyAgent(ctx, before); err != nil {
		return s.enterPhase(Returning, "the new agent "+err.Error())
	}
	return s.enterPhase(Done, "")
}

// rollBack reinstalls the earlier release. The new agent may already have migrated stored data to a format that the earlier
// one cannot read. So if the new agent did start and the earlier one now cannot, rollBack installs the new release again.
func (s *upgradeSupervisor) rollBack(ctx context.Context) error {
	before := s.latestAgentInvocation(ctx).invocation
	packageDBUpdated, err := s.restoreEarlierRelease(ctx, s.Format)
	if err != nil {
		return fmt.Errorf("restore the earlier release: %w", err) // systemd restarts this process, which then retries
	}

	outcome := "the earlier agent runs again"
	switch answers, err := s.awaitHealthyAgent(ctx, before); {
	case err == nil:
	case s.Answered && (!answers || errors.Is(err, errCrashes)):
		if installErr := s.install(ctx, s.Format, s.packageFile(s.Format)); installErr == nil {
			return s.enterPhase(Failed, s.Reason+"; the earlier agent "+err.Error()+", so the new one is installed again")
		}
		fallthrough
	default:
		outcome = "the earlier agent is back, but " + err.Error()
	}

	if !packageDBUpdated {
		outcome += "; the package manager still lists " + s.Version + ": install a package to correct that"
	}
	return s.enterPhase(Failed, s.Reason+"; "+outcome)
}

// systemdInvocation is one start of the agent by systemd.
type systemdInvocation struct {
	invocation string // empty if systemd does not answer, or has never started the agent
	pid        string
}

// latestAgentInvocation returns the agent's current or most recent start.
func (s *upgradeSupervisor) latestAgentInvocation(ctx context.Context) systemdInvocation {
	out, err := s.run(ctx, "systemctl", "show", "--property=InvocationID,ExecMainPID", agentUnit)
	if err != nil {
		return systemdInvocation{}
	}
	properties := map[string]string{}
	for line := range strings.Lines(out) {
		name, value, _ := strings.Cut(strings.TrimSpace(line), "=")
		properties[name] = value
	}
	return systemdInvocation{invocation: properties["InvocationID"], pid: properties["ExecMainPID"]}
}

var errCrashes = errors.New("keeps ending")

// awaitHealthyAgent waits until the agent has restarted and has stayed healthy for a while. A restart shows as a new systemd
// invocation ID. It reports whether the restarted agent answered at all. The error's text completes the sentence "the agent
// …".
func (s *upgradeSupervisor) awaitHealthyAgent(ctx context.Context, oldInvocationID string) (answered bool, _ error) {
	begun := time.Now()
	// If the old agent process is still running, restart it. The host's policy may forbid package scripts to restart
	// services, and a rollback that only copies files restarts nothing.
	if s.latestAgentInvocation(ctx).invocation == oldInvocationID {
		_, _ = s.run(ctx, "systemctl", "daemon-reload")
		_, _ = s.run(ctx, "systemctl", "restart", "--no-block", agentUnit) // the loop below detects a failed restart
	}

	var starts []systemdInvocation
	for healthySince := begun; ; sleep.For(ctx, healthCheckInterval) {
		latest := s.latestAgentInvocation(ctx)
		answers, err := s.checkHealth(ctx, s.Socket)
		if latest.invocation == oldInvocationID || latest.invocation == "" {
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
			return answered, fmt.Errorf("%w%s", errCrashes, s.lastLogLine(ctx, starts[:len(starts)-1]))
		case time.Since(healthySince) >= healthyFor:
			return true, nil
		case err == nil || time.Since(begun) < startupTimeout && ctx.Err() == nil:
		case answers:
			return answered, fmt.Errorf("did not reach the mesh within %s: %s", startupTimeout, tailAsOneLine(err.Error()))
		default:
			return answered, fmt.Errorf("did not answer within %s%s", startupTimeout, s.lastLogLine(ctx, starts))
		}
	}
}

// lastLogLine returns the last line that these processes have logged, formatted as a suffix for an error.
//
// It filters the journal by process ID. Filtering by unit is unreliable, because journald may fail to attribute the last
// lines of a process that has exited. Filtering by time would also match lines of the earlier agent.
func (s *upgradeSupervisor) lastLogLine(ctx context.Context, starts []systemdInvocation) string {
	if len(starts) == 0 {
		return ""
	}
	read := []string{"journalctl", "--quiet", "--boot", "--identifier=ganglion", "--lines=1", "--output=cat"}
	for _, start := range starts {
		read = append(read, "_PID="+start.pid)
	}

	_, _ = s.run(ctx, "journalctl", "--sync") // even if the sync fails, the journal may already have the line
	out, err := s.run(ctx, read...)
	if err != nil || out == "" {
		return ""
	}
	return " (its last line: " + tailAsOneLine(out) + ")"
}

// checkAgentHealth checks the agent's health, using only routes that every release has. An agent is healthy if the leader
// answers through it, and lists this host as alive.
func checkAgentHealth(ctx context.Context, socket string) (answers bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, healthCheckTimeout)
	defer cancel()
	c, err := wire.Dial("unix:"+socket, nil)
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
