package ingress

import (
	"context"
	"encoding/json"
	"math/rand/v2"
	"sync"
	"syscall"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/ingress/proxy"
	"github.com/ganglion-mesh/ganglion/internal/notify"
	"github.com/ganglion-mesh/ganglion/internal/pause"
	"github.com/ganglion-mesh/ganglion/workload"
)

// Bounds of the pause between requests to a process that does not serve. The pause doubles.
const (
	firstRetry = 10 * time.Millisecond
	lastRetry  = time.Second
)

// How long a process may take to end. One that does not answer serves no request either.
const (
	stopGrace = proxy.EndsWithin + 5*time.Second
	hungGrace = time.Second
)

// policy restarts a process soon and without end, also if it does not answer.
func policy() workload.Policy {
	return workload.Policy{
		Limit: 5, Window: time.Minute, BackoffMax: 5 * time.Second, Stable: workload.DefaultStable,
		Checks: []workload.CheckPolicy{{Name: "control socket", Every: 5 * time.Second, Timeout: answerTime, Grace: 10 * time.Second, Failures: 3, Live: true}},
	}
}

// content is what a process serves. A change gives its part a new pointer.
type content struct {
	table        *proxy.Table
	certificates *certificates
}

// status describes the process of a slot.
type status struct {
	busy    bool   // a process runs, or is wanted
	unasked bool   // it is adopted, and has not been asked yet
	version string // empty while it ends
	ports   ports  // at which it accepts connections
	fault   string // why it does not; empty while it starts
}

func (s status) serves() bool { return s.ports != ports{} }

// slot runs one ingress process as a copy: it feeds a workload.Supervisor, and executes its actions.
type slot struct {
	cfg     *Config
	id      workload.CopyID
	wake    chan struct{}   // cap 1: the content or the wanted spec has changed
	changed chan<- struct{} // cap 1: the status has changed

	mu      sync.Mutex
	content content
	wanted  *workload.Spec // nil: no process
	unread  bool           // wanted has changed
	decided bool           // until then an adopted process is left alone
	shown   status

	// The rest belongs to the slot's goroutine.
	sup     *workload.Supervisor
	spec    workload.Spec
	handle  workload.Handle
	exits   <-chan workload.Exit
	stopped chan workload.StopEnded // not nil during a stop
	used    bool                    // the driver may have files of this slot
	now     status
	sent    content       // that the process has
	stored  *certificates // that the tmpfs has
	hung    bool          // it has not answered the last request
	retry   time.Duration // 0: the process has answered and serves
}

func newSlot(cfg *Config, n int, changed chan<- struct{}) *slot {
	return &slot{
		cfg: cfg, id: workload.CopyID{App: workload.IngressApp, N: n}, wake: make(chan struct{}, 1), changed: changed,
		sup: workload.NewSupervisor(rand.Float64),
	}
}

func (s *slot) setContent(c content) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.content = c
	notify.Send(s.wake)
}

// want sets the process that is to run. The status shows it at once.
func (s *slot) want(spec *workload.Spec) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.decided && versionOf(spec) == versionOf(s.wanted) {
		return
	}
	s.wanted, s.decided, s.unread = spec, true, true
	if s.shown.version != versionOf(spec) {
		s.shown = status{busy: s.shown.busy || spec != nil, version: versionOf(spec)}
	}
	notify.Send(s.wake)
}

func versionOf(spec *workload.Spec) string {
	if spec == nil {
		return ""
	}
	return spec.Version
}

func (s *slot) status() status {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.shown
}

// run supervises the slot until ctx ends, and leaves its process running. adopted may be nil.
func (s *slot) run(ctx context.Context, adopted workload.Handle) {
	var stops sync.WaitGroup
	defer stops.Wait()
	var next []workload.Input
	if adopted != nil {
		s.follow(adopted)
		next = append(next, workload.Adopted{Instance: adopted.Instance()})
	}
	for ctx.Err() == nil {
		wake := s.step(ctx, &stops, append(next, s.takeWanted()))
		if s.handle != nil && (s.retry > 0 || s.sent != s.latest()) {
			_ = s.sync(ctx) // the probe reports a process that does not answer
		}
		s.publish(ctx)
		var due, again <-chan time.Time
		if !wake.IsZero() {
			due = time.After(time.Until(wake))
		}
		if s.handle != nil && s.retry > 0 {
			again = time.After(s.retry)
		}
		next = nil
		select {
		case exit, ok := <-s.exits:
			if !ok { // the driver was closed
				return
			}
			s.lost(exit.Successor != nil)
			next = append(next, workload.Exited{Exit: exit})
		case ended := <-s.stopped:
			s.stopped = nil
			s.lost(ended.Err != nil)
			next = append(next, ended)
		case <-s.wake:
		case <-due:
		case <-again:
		case <-ctx.Done():
		}
	}
}

func (s *slot) latest() content {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.content
}

// takeWanted returns the wanted process as an input, if it has changed.
func (s *slot) takeWanted() workload.Input {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.unread {
		return workload.Tick{}
	}
	if s.unread, s.now.fault = false, ""; s.wanted == nil {
		s.spec.Version = ""
		return workload.Want{}
	}
	s.spec, s.spec.ID = *s.wanted, s.id
	return workload.Want{Target: &workload.Target{Version: s.spec.Version, Generation: s.spec.Generation, Policy: policy()}}
}

func (s *slot) follow(h workload.Handle) {
	s.handle, s.exits, s.spec, s.used = h, h.Exited(), h.Instance().Spec, true
	s.lost(true)
}

// lost forgets the state of a process. With runs, the handle has another one.
func (s *slot) lost(runs bool) {
	s.sent, s.now.ports, s.hung, s.retry = content{}, ports{}, false, firstRetry
	if !runs {
		s.handle, s.exits = nil, nil
	}
}

// step feeds the supervisor and executes its actions. It returns the time of the next step.
func (s *slot) step(ctx context.Context, stops *sync.WaitGroup, queue []workload.Input) (wake time.Time) {
	for ; len(queue) > 0 && ctx.Err() == nil; queue = queue[1:] {
		out := s.sup.Step(time.Now(), queue[0])
		wake = out.Wake
		for _, a := range out.Actions {
			switch a := a.(type) {
			case workload.Start:
				s.publish(ctx)
				queue = append(queue, s.start(ctx, a.N))
			case workload.Stop: // the process gets tables during its soft end
				h, grace, stopped := s.handle, stopGrace, make(chan workload.StopEnded, 1)
				if s.hung {
					grace = hungGrace
				}
				s.exits, s.stopped, s.now.ports = nil, stopped, ports{}
				stops.Go(func() { stopped <- workload.StopEnded{Err: h.Stop(ctx, syscall.SIGTERM, grace)} })
			case workload.Probe:
				probed := workload.Probed{Outcome: workload.Passed}
				if err := s.sync(ctx); err != nil {
					probed = workload.Probed{Outcome: workload.Failed, Why: "no answer"}
				}
				queue = append(queue, probed)
			case workload.Emit:
				s.note(a.Note)
			}
		}
	}
	return wake
}

func (s *slot) start(ctx context.Context, n int) workload.Input {
	s.used, s.stored = true, nil
	s.store(ctx, s.latest().certificates)
	h, err := s.cfg.Driver.Start(ctx, s.spec, n)
	if err != nil {
		s.now.fault = "the ingress does not start: " + err.Error()
		return workload.StartFailed{Why: err.Error()}
	}
	s.follow(h)
	return workload.Started{Instance: h.Instance()}
}

// note logs an event of the supervisor, and keeps a failure as the fault.
func (s *slot) note(n workload.Note) {
	switch n.Kind {
	case workload.NoteStarted, workload.NoteRestarted, workload.NoteStopped:
		s.cfg.Logger.Info("ingress "+string(n.Kind), "pid", n.Instance.Pid, "log", s.cfg.LogFile(s.id))
	case workload.NoteExited:
		s.now.fault = "the ingress has exited: see " + s.cfg.LogFile(s.id)
	case workload.NoteUnhealthy:
		s.now.fault = s.silence()
	}
}

func (s *slot) silence() string {
	return "the ingress does not answer its agent, which restarts it if that lasts: see " + s.cfg.LogFile(s.id)
}

// sync sends the process the content that it lacks, and takes its state.
func (s *slot) sync(ctx context.Context) error {
	c, r := s.latest(), request{}
	if c.table != s.sent.table {
		r.Table = c.table
	}
	if c.certificates != s.sent.certificates && c.certificates != nil {
		r.Certificates = *c.certificates
	}
	a, err := ask(ctx, s.cfg.Dir, s.id.N, r)
	if ctx.Err() != nil {
		return nil
	}
	s.store(ctx, c.certificates)
	if s.hung = err != nil; !s.hung {
		s.sent = c
	}
	if s.hung && s.now.serves() {
		s.now.fault = s.silence()
	}
	if s.stopped == nil {
		s.now.ports = a.Ports
	}
	if s.now.serves() || a.Why != "" {
		s.now.fault = a.Why
	}
	if s.retry = pause.Doubled(s.retry, firstRetry, lastRetry); s.now.serves() {
		s.retry = 0
	}
	return err
}

// store writes the certificates for a start without an agent.
func (s *slot) store(ctx context.Context, c *certificates) {
	if c == nil || c == s.stored {
		return
	}
	s.stored = c
	value, _ := json.Marshal(c) // bytes by strings
	spec := s.spec
	spec.Secrets = []workload.Secret{{Name: certificatesFile, Value: value}}
	if err := s.cfg.Files.Write(ctx, spec); err != nil {
		s.cfg.Logger.Warn("store the certificates of the ingress: its next start will wait for the agent", "error", err)
	}
}

// publish shows the status. It first removes the files of a slot that is done.
func (s *slot) publish(ctx context.Context) {
	done := s.sup.Done()
	if done && s.used {
		s.used = false
		for _, remove := range []func(context.Context, workload.CopyID) error{s.cfg.Files.Remove, s.cfg.Driver.Purge} {
			if err := remove(ctx, s.id); err != nil {
				s.cfg.Logger.Warn("remove the files of the ingress", "error", err)
			}
		}
	}
	st := status{busy: !done && (s.handle != nil || s.spec.Version != ""), version: s.spec.Version, ports: s.now.ports, fault: s.now.fault}
	s.mu.Lock()
	defer s.mu.Unlock()
	if st != s.shown && !s.unread { // else it is out of date
		s.shown = st
		notify.Send(s.changed)
	}
}
