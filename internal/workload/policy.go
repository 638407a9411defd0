package workload

import (
	"cmp"
	"fmt"
	"strings"
	"syscall"
	"time"
	"unicode"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/spec"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

const (
	// DefaultStable is how long a copy must stay ready before its restart back-off is reset. It can be short, because a
	// crash loop is still slowed by the separate limit on restarts per time window.
	DefaultStable = 10 * time.Second
	// DefaultSettle is how long a copy without checks must run to count as
	// ready: long enough to tell a program that refuses its arguments from one
	// that works.
	DefaultSettle = 500 * time.Millisecond
)

// Policy holds the settings of an app that Supervisor needs.
type Policy struct {
	Once    bool          // the app is a job: it is not restarted after exit code 0, or after Limit retries
	MayEnd  bool          // the app is a service that, after exit code 0, is not restarted until the next boot
	Never   bool          // the app is a service that is not restarted after any exit, nor after a boot unless AtBoot is set
	AtBoot  bool          // with Never: the copy starts again after a boot
	Timeout time.Duration // for a job: the longest run time of one instance; 0: no limit
	// Limit is how often a service may restart within Window before an operator is alerted. For a job it is the total number
	// of retries, and 0 allows none.
	Limit      int
	Window     time.Duration //
	BackoffMax time.Duration // longest wait between restarts; always used once the restart limit is exceeded
	Stable     time.Duration // being ready for this long resets the back-off
	Settle     time.Duration // how long a copy without health checks must run to count as ready
	Stop       StopRule
	Checks     []CheckPolicy
	Routed     bool          // the app has RoutedPorts
	Before     bool          // run.before precedes the command
	Data       bool          // the app declares data that its copies write
	Deadline   time.Duration // how long a start may make no progress before the checks apply to it
}

// outlastsBoots reports whether the end of the copy's run still counts after a boot.
func (p Policy) outlastsBoots() bool { return p.Once || p.Never && !p.AtBoot }

// StopRule says how a copy is stopped: it gets Signal, and after Grace all its processes are killed.
type StopRule struct {
	Signal syscall.Signal
	Grace  time.Duration
}

// CheckPolicy holds the timing of one health check, and the effect of its failures.
type CheckPolicy struct {
	Name     string // display name, such as "http /healthz"
	Every    time.Duration
	Timeout  time.Duration
	Grace    time.Duration // failures count only after this time since the start
	Failures int           // number of consecutive failures that make the copy unhealthy
	Live     bool          // a liveness check: failing it restarts the copy, besides making it not ready
	GraceKey string        // name of the setting for Grace, for messages; empty means "check.grace"
	Selects  string        // the port whose connections go only to copies that pass this check; see intent.Check
}

// PolicyOf returns the policy of an app. Its Checks have the same order as the result of Probes(app). Unset values get the
// defaults of docs/fields.md.
func PolicyOf(app intent.App) (Policy, error) {
	signal, err := ParseSignal(cmp.Or(app.Stop.Signal, "SIGTERM"))
	if err != nil {
		return Policy{}, fmt.Errorf("read stop rule of app %q: %w", app.Name, err)
	}

	p := Policy{
		Once:       app.Once || app.Schedule != "",
		MayEnd:     spec.MayEnd(app),
		Never:      app.RunsOnce() || app.Restart.OnlyAtBoot(),
		AtBoot:     app.Restart.OnlyAtBoot(),
		Timeout:    app.Run.Timeout.Std(),
		Limit:      cmp.Or(max(app.Restart.Limit, 0), 5),
		Window:     cmp.Or(app.Restart.Window.Std(), 10*time.Minute),
		BackoffMax: cmp.Or(app.Restart.BackoffMax.Std(), time.Minute),
		Stable:     DefaultStable,
		Settle:     DefaultSettle,
		Stop:       StopRule{Signal: signal, Grace: cmp.Or(app.Stop.Grace.Std(), 10*time.Second)},
		Routed:     len(RoutedPorts(app)) > 0,
		Before:     len(app.Run.Before) > 0,
		Data:       spec.WritesData(app),
		Deadline:   cmp.Or(app.Update.Deadline.Std(), 2*time.Minute),
	}
	if app.Restart.Never && p.Once {
		p.Limit = 0
	}

	for _, c := range Probes(app) {
		p.Checks = append(p.Checks, CheckPolicy{
			Name:     checkName(c),
			Every:    cmp.Or(c.Every.Std(), 5*time.Second),
			Timeout:  cmp.Or(c.Timeout.Std(), time.Second),
			Grace:    cmp.Or(c.Grace.Std(), 10*time.Second),
			Failures: cmp.Or(max(c.Failures, 0), 3),
			Live:     (c.Live == nil || *c.Live) && !p.Never, // the copy would stay down
			Selects:  c.Selects,
		})
	}
	if spec.HasHealthcheck(app) {
		p.Checks[0].GraceKey = syntax.StartPeriodKey
	}
	return p, nil
}

// Probes returns the checks of an app that must be probed while a copy runs. It leaves out process checks, which
// supervision itself covers, and smoke checks, which belong to a rollout.
func Probes(app intent.App) []intent.Check {
	var out []intent.Check
	for _, c := range app.Checks {
		if c.Type != intent.CheckProcess && c.Type != intent.CheckSmoke {
			out = append(out, c)
		}
	}
	return out
}

func checkName(c intent.Check) string {
	switch c.Type {
	case intent.CheckHTTP:
		return "http " + cmp.Or(c.Path, "/")
	case intent.CheckExec:
		return "exec " + strings.Join(c.Command, " ")
	}
	return strings.TrimSpace(string(c.Type) + " " + c.Port)
}

// stopSignals lists the signals that a stop rule may name. SIGSTOP is not among them, because it would not end the copy.
var stopSignals = map[string]syscall.Signal{
	"HUP": syscall.SIGHUP, "INT": syscall.SIGINT, "QUIT": syscall.SIGQUIT, "ABRT": syscall.SIGABRT,
	"KILL": syscall.SIGKILL, "USR1": syscall.SIGUSR1, "USR2": syscall.SIGUSR2, "PIPE": syscall.SIGPIPE,
	"ALRM": syscall.SIGALRM, "TERM": syscall.SIGTERM, "CONT": syscall.SIGCONT, "WINCH": syscall.SIGWINCH,
}

// ParseSignal reads a signal's name, with or without SIG.
func ParseSignal(name string) (syscall.Signal, error) {
	if sig, ok := stopSignals[strings.TrimPrefix(strings.ToUpper(name), "SIG")]; ok {
		return sig, nil
	}
	if _, n := syntax.StopSignal(name); n != 0 && strings.ContainsFunc(name, unicode.IsLetter) {
		return syscall.Signal(n), nil
	}
	return 0, fmt.Errorf("signal %q: unknown; want one such as SIGTERM, SIGINT or SIGUSR1", name)
}

// SignalName returns the name of sig: "SIGTERM", or "signal 34".
func SignalName(sig syscall.Signal) string {
	for name, s := range stopSignals {
		if s == sig {
			return "SIG" + name
		}
	}
	switch sig {
	case syscall.SIGSEGV:
		return "SIGSEGV"
	case syscall.SIGBUS:
		return "SIGBUS"
	case syscall.SIGILL:
		return "SIGILL"
	case syscall.SIGFPE:
		return "SIGFPE"
	case syscall.SIGTRAP:
		return "SIGTRAP"
	case syscall.SIGSYS:
		return "SIGSYS"
	}
	return fmt.Sprintf("signal %d", int(sig))
}
