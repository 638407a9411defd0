// Package cli implements the commands of ganglion: their flags, prompts and tables. Package client makes their requests
// and judges their outcomes.
package cli

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/login/sshroot"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

// The exit codes of the commands. plan and diff use them differently: 1 is any error, and 2 means that there are changes.
const (
	exitFailed  = 1
	exitUsage   = 2 // bad arguments or input files
	exitUnknown = 3 // the outcome of a write is not known
	exitChanges = 2 // there are changes; used by comparing commands such as plan and diff
)

// cli holds the state that all commands of one invocation share: the streams, the environment, the terminal and the client
// of the agent.
type cli struct {
	in            io.Reader
	out, errs     io.Writer
	env           func(string) (string, bool)
	outIsTerminal bool       // standard output is a terminal that supports colour
	errIsTerminal bool       // standard error is a terminal that supports colour and progress lines
	interactive   bool       // a user can answer prompts
	columns       func() int // returns the terminal's width; nil or 0: there is no terminal
	cmdLine       []string   // the arguments of the command line
	version       string     // the version of this ganglion binary

	client        *client.Client // the client of the mesh; created by the first call of cli.mesh
	pushLog       io.Writer      // receives a line for each pushed package and image; nil: no such lines are printed
	progressLines int            // number of progress lines currently shown at the end of standard error
	showsLayers   bool           // print a line for each layer of a pushed image

	progressLog *progressLog     // takes the progress messages if standard error is no terminal; nil: they are dropped
	stderrMu    sync.Mutex       // guards progressLines, progressLog and heldNotices
	heldNotices *strings.Builder // buffers failover notices during a full-screen view; nil: print them at once

	interrupted   <-chan struct{} // closed at a signal
	ownsProcesses atomic.Bool     // the command has processes to stop, for which it may take any time after a signal

	vars  map[string]string // the values of --var and --var-file
	login string            // the value of --login

	values *valueFilter // hides the values of variables; nil: the command prints them

	sshDest string        // the value of --ssh
	sshPool *sshroot.Pool // the pool of ssh connections; created by the first call of cli.ssh

	agent             *wire.Client  // set by --ssh and by tests; nil: GANGLION_ADDR or a login picks the agent
	completionTimeout time.Duration // overrides defaultCompletionTimeout in tests, unless it is 0
}

// exitError is an error that sets the exit code of the process. If err is nil, nothing is printed.
type exitError struct {
	code int
	err  error
}

func (e *exitError) Error() string {
	if e.err == nil {
		return ""
	}
	return e.err.Error()
}

func (e *exitError) Unwrap() error { return e.err }

// usageError marks err as a mistake in the arguments or input files.
func usageError(err error) error {
	if err == nil {
		return nil
	}
	return &exitError{exitUsage, err}
}

func usagef(format string, args ...any) error { return usageError(fmt.Errorf(format, args...)) }

// Run executes a command line on the process's own streams and environment, and returns its exit
// code.
func Run(ctx context.Context, version string, args []string) int {
	terminal := func(f *os.File) bool { return term.IsTerminal(int(f.Fd())) }
	c := &cli{in: os.Stdin, out: os.Stdout, errs: os.Stderr, env: os.LookupEnv, version: version}
	c.interactive = terminal(os.Stdin) && terminal(os.Stderr)

	if t, _ := c.env("TERM"); t != "dumb" {
		c.outIsTerminal, c.errIsTerminal = terminal(os.Stdout), terminal(os.Stderr)
		c.columns = func() int {
			for _, f := range []*os.File{os.Stdout, os.Stderr} {
				if width, _, err := term.GetSize(int(f.Fd())); err == nil {
					return width
				}
			}
			return 0
		}
	}
	if !c.errIsTerminal {
		c.progressLog = &progressLog{mu: &c.stderrMu, out: c.errs, begun: time.Now()}
	}
	defer c.exitAfterSignal(ctx)()
	return c.run(ctx, args)
}

// RunWithAgent is like Run, for a script without an environment that talks to the given agent. Both streams go to out.
func RunWithAgent(ctx context.Context, agent *wire.Client, in io.Reader, out io.Writer, args []string) int {
	c := &cli{in: in, out: out, errs: out, env: func(string) (string, bool) { return "", false }, agent: agent}
	return c.run(ctx, args)
}

// run executes one command line and returns its exit code.
func (c *cli) run(ctx context.Context, args []string) int {
	stdout := newCheckedOutput(c.out)
	c.cmdLine, c.out, c.interrupted = args, stdout, ctx.Done()
	root := rootCommand(c)
	endFollowersWithTheirReader(root, stdout)
	root.SetArgs(args)
	root.SetIn(c.in)
	root.SetOut(c.out)
	root.SetErr(c.errs)
	cmd, err := root.ExecuteContextC(ctx)
	c.showProgress("")

	if c.client != nil {
		c.client.Close()
	}
	if c.sshPool != nil {
		c.sshPool.Close()
	}

	if err = stdout.withWriteError(err); err == nil {
		return 0
	}
	if text := userErrorText(err); text != "" {
		fmt.Fprintln(c.errs, strings.TrimRight(text, "\n"))
	}
	return exitCode(cmd, err)
}

// fieldUnknownToAgent returns the JSON field for which an agent of an earlier release refused a request.
func fieldUnknownToAgent(err error) (field string, ok bool) {
	_, rest, ok := strings.Cut(err.Error(), `read request: json: unknown field "`)
	field, _, _ = strings.Cut(rest, `"`)
	return field, ok && isCode(err, api.CodeInvalid)
}

// userErrorText returns the text of err for users. It explains the refusal of an older agent that does not know a field,
// and says which command lists the valid names when an app or host is unknown.
func userErrorText(err error) string {
	text := err.Error()
	if field, ok := fieldUnknownToAgent(err); ok {
		return fmt.Sprintf("the agent that decides is of an earlier release, which does not know %q: "+
			"upgrade the agents of all voters first (ganglion peers lists them)", field)
	}
	if wire.NeedsRoot(err) {
		return text + ", or from here with --ssh USER@HOST"
	}

	missing := ""
	if e, ok := errors.AsType[*api.Error](err); ok {
		missing = e.Missing
	} else if r, ok := errors.AsType[*topology.Rejected](err); ok { // ganglion plan --from plans locally, and returns this error type
		missing = r.Missing
	}
	switch missing { // the hint is added here because the leader's state machine knows no CLI commands
	case "host":
		return text + " (ganglion hosts)"
	case "app":
		return text + " (ganglion status)"
	}
	return text
}

// exitCode maps an error to an exit code.
func exitCode(cmd *cobra.Command, err error) int {
	code := exitFailed
	var exitErr *exitError
	switch {
	case errors.As(err, &exitErr):
		code = exitErr.code
	case isCode(err, api.CodeInvalid), isCode(err, api.CodeNotYet):
		code = exitUsage
	case isCode(err, api.CodeUnknown), outcomeOf(err) == client.OutcomeUnknown && !errors.Is(err, context.Canceled):
		code = exitUnknown
	}
	if cmd != nil && (cmd.Name() == "plan" || cmd.Name() == "diff") && !errors.Is(err, errChanges) {
		return exitFailed
	}
	return code
}

func isCode(err error, code api.Code) bool { return err != nil && api.CodeOf(err) == code }

// outcomeOf returns the outcome of a client.ChangeError, or "" for other errors.
func outcomeOf(err error) client.Outcome {
	if failed, ok := errors.AsType[*client.ChangeError](err); ok {
		return failed.Outcome
	}
	return ""
}

// confirm asks before something is destroyed. Without a terminal it requires --yes.
func (c *cli) confirm(yes bool, operation, question string) error {
	if yes {
		return nil
	}
	if !c.interactive {
		return usagef("%s: this cannot be undone and there is no terminal to ask on; say --yes", operation)
	}

	fmt.Fprintf(c.errs, "%s [y/N] ", question)
	line, err := bufio.NewReader(c.stdin()).ReadString('\n')
	if err != nil && (line == "" || errors.Is(err, errInterrupted)) {
		return fmt.Errorf("%s: no answer; nothing was done", operation)
	}
	switch strings.ToLower(strings.TrimSpace(line)) {
	case "y", "yes":
		return nil
	}
	return fmt.Errorf("%s: not confirmed; nothing was done", operation)
}

// checkArgs wraps a cobra argument check so that it fails with a usage error that shows the usage line.
func checkArgs(check cobra.PositionalArgs) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if err := check(cmd, args); err != nil {
			if hint := argsHint(cmd, args); hint != "" {
				return usagef("%s: wrong number of arguments: %s", cmd.CommandPath(), hint)
			}
			return usagef("%s: %w; want %s", cmd.CommandPath(), err, cmd.UseLine())
		}
		return nil
	}
}

// checkName refuses a name that no app or host can have, before it is sent.
func checkName(operation, name string) error {
	if err := syntax.CheckName(name); err != nil {
		if hint := nameHint(name); hint != "" {
			return usagef("%s: %.80q is not a name; %s", operation, name, hint)
		}
		return usagef("%s: %w", operation, err)
	}
	return nil
}
