package ingress

import (
	"context"
	"encoding/json"
	"math/rand/v2"
	"sync"
	"syscall"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/ingress/proxy"
	"github.com/ganglion-mesh/ganglion/internal/lib/doubling"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// Bounds of the doubling delay between control requests to a process that does not serve yet.
const (
	firstRetry = 10 * time.Millisecond
	maxRetry   = time.Second
)

// The grace periods for stopping an ingress process. One that does not answer its control socket serves no requests either,
// so it gets the short one.
const (
	stopGrace = proxy.EndsWithin + 5*time.Second
	hungGrace = time.Second
)

// restartPolicy returns a policy that restarts the ingress process quickly and indefinitely, also when it stops answering.
func restartPolicy() workload.Policy {
	return workload.Policy{
		Limit: 5, Window: time.Minute, BackoffMax: 5 * time.Second, Stable: workload.DefaultStable,
		Checks: []workload.CheckPolicy{{Name: "control socket", Every: 5 * time.Second, Timeout: controlTimeout, Grace: 10 * time.Second, Failures: 3, Live: true}},
	}
}

// proxyConfig is the routing table and the certificates that a process serves. A changed part gets a new pointer, so
// values can be compared with ==.
type proxyConfig struct {
	table        *proxy.Table
	certificates *certificates
}

// processStatus is the state of one ingress process.
type processStatus struct {
	busy          bool   // a process runs, or is wanted
	notYetQueried bool   // the process was adopted and has not been queried yet
	version       string // version of the process's spec; empty while it stops
	ports         ports  // ports on which the process accepts connections
	fault         string // why the process accepts no connections; empty while it is starting
}

func (s processStatus) acceptsConnections() bool { return s.ports != ports{} }

// processSupervisor supervises one ingress process, with the same state machine (workload.Supervisor) as a copy. A host has two of these
// slots, so that a new process can start before the old one stops.
type processSupervisor struct {
	cfg     *Config
	id      workload.CopyID
	wake    chan struct{}   // signalled when the served content or the wanted spec changes; capacity 1
	changed chan<- struct{} // signalled when the slot's status changes; capacity 1

	mu            sync.Mutex
	content       proxyConfig
	wanted        *workload.Spec // spec of the process that should run; nil if none should
	wantedChanged bool           // wanted has changed, and the slot's goroutine has not seen that yet
	decided       bool           // setDesiredSpec has been called; until then an adopted process is left alone
	published     processStatus

	// The rest belongs to the slot's goroutine.
	sup          *workload.Supervisor
	spec         workload.Spec
	handle       workload.Handle
	exits        <-chan workload.Exit
	stopped      chan workload.StopEnded // receives the result of the stop in progress; nil if there is none
	mayHaveFiles bool                    // a process has run here, so there may be log or secret files to clean up
	working      processStatus
	sent         proxyConfig   // the content that the process has received
	stored       *certificates // the certificates that are stored on the tmpfs
	hung         bool          // the process has not answered the last request
	retry        time.Duration // delay before the next request; 0 once the process serves
}

func newProcessSupervisor(cfg *Config, n int, changed chan<- struct{}) *processSupervisor {
	return &processSupervisor{
		cfg: cfg, id: workload.CopyID{App: workload.IngressApp, N: n}, wake: make(chan struct{}, 1), changed: changed,
		sup: workload.NewSupervisor(rand.Float64),
	}
}

func (s *processSupervisor) setProxyConfig(c proxyConfig) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.content = c
	wakeup.Send(s.wake)
}

// setDesiredSpec sets which ingress process should run, or nil for none. The reported status changes at once, even though the
// process is started or stopped later.
func (s *processSupervisor) setDesiredSpec(spec *workload.Spec) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.decided && versionOf(spec) == versionOf(s.wanted) {
		return
	}
	s.wanted, s.decided, s.wantedChanged = spec, true, true
	if s.published.version != versionOf(spec) {
		s.published = processStatus{busy: s.published.busy || spec != nil, version: versionOf(spec)}
	}
	wakeup.Send(s.wake)
}

func versionOf(spec *workload.Spec) string {
	if spec == nil {
		return ""
	}
	return spec.Version
}

func (s *processSupervisor) status() processStatus {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.published
}

// run supervises one ingress process until ctx ends, and leaves it running. The handle is that of a process left by an
// earlier agent, or nil.
func (s *processSupervisor) run(ctx context.Context, adopted workload.Handle) {
	var stops sync.WaitGroup
	defer stops.Wait()
	var next []workload.Input
	if adopted != nil {
		s.attachProcess(adopted)
		next = append(next, workload.Adopted{Instance: adopted.Instance()})
	}

	for ctx.Err() == nil {
		wake := s.advanceStateMachine(ctx, &stops, append(next, s.takeWantedSpecChange()))
		if s.handle != nil && (s.retry > 0 || s.sent != s.latestProxyConfig()) {
			_ = s.pushConfigToProcess(ctx) // ignore the error: the periodic health check catches an unresponsive process
		}
		s.publishStatus(ctx)

		var due, retryDue <-chan time.Time
		if !wake.IsZero() {
			due = time.After(time.Until(wake))
		}
		if s.handle != nil && s.retry > 0 {
			retryDue = time.After(s.retry)
		}
		next = nil
		select {
		case exit, ok := <-s.exits:
			if !ok { // the driver was closed
				return
			}
			s.resetProcessState(exit.Successor != nil)
			next = append(next, workload.Exited{Exit: exit})
		case ended := <-s.stopped:
			s.stopped = nil
			s.resetProcessState(ended.Err != nil)
			next = append(next, ended)
		case <-s.wake:
		case <-due:
		case <-retryDue:
		case <-ctx.Done():
		}
	}
}

func (s *processSupervisor) latestProxyConfig() proxyConfig {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.content
}

// takeWantedSpecChange returns the supervisor's next input: a workload.DesiredStateChanged if the wanted process has changed, and otherwise a
// workload.Tick.
func (s *processSupervisor) takeWantedSpecChange() workload.Input {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.wantedChanged {
		return workload.Tick{}
	}
	if s.wantedChanged, s.working.fault = false, ""; s.wanted == nil {
		s.spec.Version = ""
		return workload.DesiredStateChanged{}
	}
	s.spec, s.spec.ID = *s.wanted, s.id
	return workload.DesiredStateChanged{Target: &workload.DesiredState{Version: s.spec.Version, Generation: s.spec.Generation, Policy: restartPolicy()}}
}

func (s *processSupervisor) attachProcess(h workload.Handle) {
	s.handle, s.exits, s.spec, s.mayHaveFiles = h, h.Exited(), h.Instance().Spec, true
	s.resetProcessState(true)
}

// resetProcessState clears the state of the previous process. Set keepHandle if there is still a process to watch,
// because the driver has restarted it or a stop has failed.
func (s *processSupervisor) resetProcessState(keepHandle bool) {
	s.sent, s.working.ports, s.hung, s.retry = proxyConfig{}, ports{}, false, firstRetry
	if !keepHandle {
		s.handle, s.exits = nil, nil
	}
}

// advanceStateMachine feeds the supervisor and executes its actions. It returns the time of the next step.
func (s *processSupervisor) advanceStateMachine(ctx context.Context, stops *sync.WaitGroup, queue []workload.Input) (wake time.Time) {
	for ; len(queue) > 0 && ctx.Err() == nil; queue = queue[1:] {
		out := s.sup.Step(time.Now(), queue[0])
		wake = out.Wake
		for _, a := range out.Actions {
			switch a := a.(type) {
			case workload.Start:
				s.publishStatus(ctx)
				queue = append(queue, s.startProcess(ctx, a.N))
			case workload.Stop: // the process still gets new tables during its graceful shutdown
				h, grace, stopped := s.handle, stopGrace, make(chan workload.StopEnded, 1)
				if s.hung {
					grace = hungGrace
				}
				s.exits, s.stopped, s.working.ports = nil, stopped, ports{}
				stops.Go(func() { stopped <- workload.StopEnded{Err: h.Stop(ctx, syscall.SIGTERM, grace)} })
			case workload.Probe:
				probed := workload.Probed{Outcome: workload.Passed}
				if err := s.pushConfigToProcess(ctx); err != nil {
					probed = workload.Probed{Outcome: workload.Failed, Why: "no answer"}
				}
				queue = append(queue, probed)
			case workload.Emit:
				s.handleSupervisorEvent(a.Note)
			}
		}
	}
	return wake
}

func (s *processSupervisor) startProcess(ctx context.Context, startCount int) workload.Input {
	s.mayHaveFiles, s.stored = true, nil
	s.storeCertificates(ctx, s.latestProxyConfig().certificates)
	h, err := s.cfg.Driver.Start(ctx, s.spec, startCount)
	if err != nil {
		s.working.fault = "the ingress does not start: " + err.Error()
		return workload.StartFailed{Why: err.Error()}
	}
	s.attachProcess(h)
	return workload.Started{Instance: h.Instance()}
}

// handleSupervisorEvent logs starts and stops of the ingress process. After a crash or a failed health check, it sets the
// error message that users see.
func (s *processSupervisor) handleSupervisorEvent(event workload.CopyEvent) {
	switch event.Kind {
	case workload.NoteStarted, workload.NoteRestarted, workload.NoteStopped:
		s.cfg.Logger.Info("ingress "+string(event.Kind), "pid", event.Instance.Pid, "log", s.cfg.LogFile(s.id))
	case workload.NoteExited:
		s.working.fault = "the ingress has exited: see " + s.cfg.LogFile(s.id)
	case workload.NoteUnhealthy:
		s.working.fault = s.unresponsiveMessage()
	}
}

func (s *processSupervisor) unresponsiveMessage() string {
	return "the ingress does not answer its agent, which restarts it if that lasts: see " + s.cfg.LogFile(s.id)
}

// pushConfigToProcess pushes any new routing table or certificates to the ingress process. From the response, it records whether the
// process is accepting connections.
func (s *processSupervisor) pushConfigToProcess(ctx context.Context) error {
	c, r := s.latestProxyConfig(), controlRequest{}
	if c.table != s.sent.table {
		r.Table = c.table
	}
	if c.certificates != s.sent.certificates && c.certificates != nil {
		r.Certificates = *c.certificates
	}

	a, err := callProcess(ctx, s.cfg.Dir, s.id.N, r)
	if ctx.Err() != nil {
		return nil
	}
	s.storeCertificates(ctx, c.certificates)

	if s.hung = err != nil; !s.hung {
		s.sent = c
	}
	if s.hung && s.working.acceptsConnections() {
		s.working.fault = s.unresponsiveMessage()
	}
	if s.stopped == nil {
		s.working.ports = a.Ports
	}
	if s.working.acceptsConnections() || a.Why != "" {
		s.working.fault = a.Why
	}
	if s.retry = doubling.Next(s.retry, firstRetry, maxRetry); s.working.acceptsConnections() {
		s.retry = 0
	}
	return err
}

// storeCertificates saves the certificates to a tmpfs, so that the ingress process can restart even while the agent is down.
func (s *processSupervisor) storeCertificates(ctx context.Context, c *certificates) {
	if c == nil || c == s.stored {
		return
	}
	s.stored = c
	value, _ := json.Marshal(c) // a map of byte slices always encodes
	spec := s.spec
	spec.Secrets = []workload.Secret{{Name: certificatesFile, Value: value}}
	if err := s.cfg.Files.Write(ctx, spec); err != nil {
		s.cfg.Logger.Warn("store the certificates of the ingress: its next start will wait for the agent", "error", err)
	}
}

// publishStatus makes the current state of the ingress process visible to other goroutines. If the process has stopped for
// good, it first removes the process's files.
func (s *processSupervisor) publishStatus(ctx context.Context) {
	done := s.sup.Done()
	if done && s.mayHaveFiles {
		s.mayHaveFiles = false
		for _, remove := range []func(context.Context, workload.CopyID) error{s.cfg.Files.Remove, s.cfg.Driver.Purge} {
			if err := remove(ctx, s.id); err != nil {
				s.cfg.Logger.Warn("remove the files of the ingress", "error", err)
			}
		}
	}
	st := processStatus{busy: !done && (s.handle != nil || s.spec.Version != ""), version: s.spec.Version, ports: s.working.ports, fault: s.working.fault}
	s.mu.Lock()
	defer s.mu.Unlock()
	if st != s.published && !s.wantedChanged { // if the wanted spec has changed meanwhile, st is already out of date
		s.published = st
		wakeup.Send(s.changed)
	}
}
