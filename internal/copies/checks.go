package copies

import (
	"cmp"
	"context"
	"errors"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/accounts"
	"github.com/ganglion-mesh/ganglion/internal/lib/panics"
	"github.com/ganglion-mesh/ganglion/internal/spec/hardening"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/netns"
	"github.com/ganglion-mesh/ganglion/reflexes/senses"
)

// pauseGap is how much later than its timeout a probe may return. Beyond that, the agent itself is assumed to have been
// stopped or starved.
const pauseGap = 2 * time.Second

// lateAnswerLimit is how long after its timeout the answer to an HTTP check still shows that the copy is only busy.
const lateAnswerLimit = 20 * time.Second

// probe is one health check of a copy, ready to run.
type probe struct {
	app     string
	run     senses.Probe
	timeout time.Duration

	awaitsLateAnswer bool
}

// probeResult is the result of a probe, with the context of the instance that was probed.
type probeResult struct {
	instanceCtx context.Context
	result      workload.Probed
}

// healthChecker runs the health checks and smoke checks of one copy, each on a goroutine of
// its own. Its fields belong to the runner's goroutine.
type healthChecker struct {
	cfg    *Config
	id     workload.CopyID
	pauses *pauseLocks
	net    *copyNet
	binds  []workload.Bind // bind mounts of the running instance
	wg     sync.WaitGroup

	instanceCtx  context.Context // cancelled when the running instance ends
	endInstance  context.CancelFunc
	probes       []probe
	probedAddr   string // the host address that the probes were made for
	results      chan probeResult
	portsResults chan portsResult
	deferred     []int // indexes of an adopted copy's checks that wait for another app's address or a secret

	loadWatchAsked chan struct{}      // capacity 1; see Manager.WatchLoad
	endLoadWatch   context.CancelFunc // nil before the first watch

	smoke        smokeRun
	smokeResults chan smokeRun
}

// resetForNewInstance switches the checker to a new instance of the copy. Results for the previous instance are discarded.
func (c *healthChecker) resetForNewInstance(ctx context.Context) {
	c.endInstance()
	c.deferred = nil
	c.instanceCtx, c.endInstance = context.WithCancel(ctx)
}

// makeProbes builds a probe for each health check of the assigned app.
func (c *healthChecker) makeProbes(assigned copyAssignment) {
	c.probedAddr = c.cfg.HostAddr()
	c.probes = make([]probe, 0, len(assigned.checks))
	for i, check := range assigned.checks {
		c.probes = append(c.probes, probe{
			app: assigned.id.App, run: c.probeOf(assigned, check), timeout: assigned.target.Policy.Checks[i].Timeout,
			awaitsLateAnswer: check.Type == intent.CheckHTTP && check.Selects == "",
		})
	}
}

// admittedAddrs removes the addresses whose packets a sandbox drops. A probe of such an address would use up its timeout.
func admittedAddrs(sandbox *intent.Sandbox, addrs []string) []string {
	if sandbox == nil {
		return addrs
	}
	return slices.DeleteFunc(addrs, func(text string) bool {
		addr, _ := netip.ParseAddr(text)
		return !hardening.Admits(sandbox.IPAddressAllow, sandbox.IPAddressDeny, addr)
	})
}

// targetOf describes the running instance to its probes.
func (c *healthChecker) targetOf(assigned copyAssignment) senses.Target {
	spec, copyNetwork := c.net.applyTo(assigned.spec), c.net.Net
	spec.Binds = c.binds
	target := senses.Target{
		Addrs: admittedAddrs(spec.Sandbox, slices.Compact([]string{c.cfg.HostAddr(), "127.0.0.1", "::1"})),
		Ports: assigned.ports,
		Dial:  c.cfg.Dial,
		Exec: func(ctx context.Context, argv []string) ([]byte, error) {
			out, err := c.cfg.Driver.Exec(ctx, spec, argv)
			return []byte(c.cfg.Secrets.Redact(assigned.id.App, string(out))), err
		},
	}

	if copyNetwork.Namespace != "" {
		target.Addrs = []string{cmp.Or(copyNetwork.Addr, netip.AddrFrom4([4]byte{127, 0, 0, 1})).String()}
		if target.Dial == nil {
			target.Dial = func(ctx context.Context, port string) (net.Conn, error) { return netns.Dial(ctx, copyNetwork, port) }
		}
	}
	return target
}

// probeOf makes the probe of one check. The probe of an invalid check always fails with
// the reason.
func (c *healthChecker) probeOf(assigned copyAssignment, check intent.Check) senses.Probe {
	run, err := newProbe(assigned.spec, check, c.targetOf(assigned))
	if err != nil {
		return func(context.Context) error { return err }
	}
	return run
}

// beginProbe runs one check in the background and sends the result to results.
func (c *healthChecker) beginProbe(assigned copyAssignment, check int) {
	if c.probes == nil && assigned.unfilledReason != "" {
		c.deferred = append(c.deferred, check)
	}
	if check >= len(c.probes) {
		return
	}
	if c.cfg.HostAddr() != c.probedAddr && assigned.unfilledReason == "" {
		c.makeProbes(assigned)
	}

	instanceCtx, p := c.instanceCtx, c.probes[check]
	deliver := func(result workload.Probed) {
		result.Check = check
		select {
		case c.results <- probeResult{instanceCtx: instanceCtx, result: result}:
		case <-instanceCtx.Done():
		}
	}
	if p.awaitsLateAnswer {
		p.run = c.outlastingTimeout(instanceCtx, p, func() { deliver(workload.Probed{Outcome: workload.Passed, Late: true}) })
	}
	c.wg.Go(func() { deliver(c.runProbe(instanceCtx, p)) })
}

// outlastingTimeout returns a probe that returns at its timeout as p does, but goes on in the background. If it passes
// there, it calls passedLate.
func (c *healthChecker) outlastingTimeout(instanceCtx context.Context, p probe, passedLate func()) senses.Probe {
	return func(inTime context.Context) error {
		done := make(chan error)
		c.wg.Go(func() {
			ctx, cancel := context.WithTimeout(instanceCtx, p.timeout+lateAnswerLimit)
			defer cancel()
			err := p.runCatchingPanics(ctx)
			select {
			case done <- err:
			case <-inTime.Done():
				if err == nil {
					passedLate()
				}
			}
		})

		select {
		case err := <-done:
			return err
		case <-inTime.Done():
			return inTime.Err()
		}
	}
}

func (p probe) runCatchingPanics(ctx context.Context) (err error) {
	if bug := panics.Catch(func() { err = p.run(ctx) }); bug != nil {
		return bug
	}
	return err
}

// beginDeferredProbes starts the health checks that were waiting for another app's address or for a secret.
func (c *healthChecker) beginDeferredProbes(assigned copyAssignment) {
	for _, check := range c.deferred {
		c.beginProbe(assigned, check)
	}
	c.deferred = nil
}

// runProbe runs a health check. The agent sometimes suspends a copy briefly to snapshot its data. A check that fails during
// that time is retried.
func (c *healthChecker) runProbe(instanceCtx context.Context, p probe) workload.Probed {
	return c.pauses.probeWithRetryAfterPause(instanceCtx, c.id, func() workload.Probed { return c.probeOnce(instanceCtx, p) })
}

// probeOnce runs a probe once. A timeout caused by a starved host or a paused agent has the outcome Unknown.
func (c *healthChecker) probeOnce(instanceCtx context.Context, p probe) workload.Probed {
	ctx, cancel := context.WithTimeout(instanceCtx, p.timeout)
	defer cancel()
	begun := time.Now()
	err := p.runCatchingPanics(ctx)
	switch {
	case err == nil && p.awaitsLateAnswer:
		return workload.Probed{Outcome: workload.Passed, Took: time.Since(begun)}
	case err == nil:
		return workload.Probed{Outcome: workload.Passed}
	case errors.Is(err, accounts.ErrNoAnswer): // a restart would end a working copy, which could not start again
		return workload.Probed{Outcome: workload.Skipped, Why: err.Error()}
	}

	late := errors.Is(ctx.Err(), context.DeadlineExceeded)
	out := workload.Probed{Outcome: workload.Failed, Why: c.cfg.Secrets.Redact(p.app, err.Error()), Timeout: late}
	if late {
		out.Why = "no answer within " + intent.Duration(p.timeout).String() + " (check.timeout)"
	}
	if late && (c.cfg.Starved() || time.Since(begun) > p.timeout+pauseGap) {
		out.Outcome = workload.Unknown
	}
	return out
}
