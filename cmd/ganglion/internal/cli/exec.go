package cli

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"runtime"
	"strings"
	"syscall"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"
	"golang.org/x/term"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

// exitNotRun is the exit code of ganglion exec and run if the remote command did not start, or its exit code is unknown.
const exitNotRun = 125

// execCmd holds the flags of one run of ganglion exec or ganglion run.
type execCmd struct {
	cli        *cli
	verb       string
	start      api.RunStart
	env        []string
	stdin      bool
	terminal   bool
	noTerminal bool
}

// addFlags adds the flags that mean the same for exec and run.
func (e *execCmd) addFlags(cmd *cobra.Command) {
	flags := cmd.Flags()
	flags.SetInterspersed(false) // arguments after the app belong to the command
	flags.StringArrayVarP(&e.env, "env", "e", nil, "set `NAME=VALUE` in the environment, or pass NAME on; may be repeated")
	flags.StringVarP(&e.start.User, "user", "u", "", "run as this `USER` or USER:GROUP of the image")
}

func execCommand(c *cli) *cobra.Command {
	e := &execCmd{cli: c, verb: "exec"}
	cmd := &cobra.Command{
		Use: "exec [flags] APP[/COPY] -- COMMAND…", Short: "Run a command beside a copy, wherever that runs",
		Long: `Runs a command as the copy runs: as its user, with its environment, directory and
STATE_DIR, and limits as large as its own. COMMAND is a program and its arguments;
sh -c 'LINE' is a shell. Without COPY it is the first copy that runs.

The command ends when ganglion exec or the copy ends. The exit code is the command's,
128 plus the signal number after a signal, or 125 if it did not run. Only local root
and operators may use exec. The event app.exec records the user and the command.`,
		Example: "  ganglion exec web/0 -- ls -l\n  ganglion exec -it db -- sh\n" +
			"  ganglion exec -T db -- restore <dump\n  ganglion exec -u www-data shop/web -- php occ status",
		Args: checkArgs(cobra.MinimumNArgs(2)),
	}

	e.addFlags(cmd)
	cmd.Flags().BoolVarP(&e.stdin, "stdin", "i", false, "pass standard input on")
	cmd.Flags().BoolVarP(&e.terminal, "tty", "t", false, "give the command a terminal")
	cmd.Flags().BoolVarP(&e.noTerminal, "no-tty", "T", false, "give the command no terminal, and pass standard input on")

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		t, err := c.findTarget(cmd.Context(), "exec", args[0])
		if err != nil {
			return err
		}

		command := args[1:]
		if command[0] == "--" {
			command = command[1:]
		}
		if len(command) == 0 || strings.HasPrefix(command[0], "-") {
			return usagef("exec %s: name the command behind the copy, and flags before it: %s", t, cmd.UseLine())
		}
		if err := e.readEnv(); err != nil {
			return err
		}

		chosen := cmd.Flags().Changed("stdin")
		e.stdin, e.terminal = e.stdin || e.noTerminal && !chosen, e.terminal && !e.noTerminal
		err = e.run(cmd.Context(), t, command)
		if !e.stdin && !chosen && hasInput(c.in) {
			printWarnings(c, "the command did not get the standard input; -T passes it on, and -i=false ends this warning")
		}
		return err
	}
	return cmd
}

// hasInput reports whether the reader is a non-empty file, or a pipe with unread data.
func hasInput(in io.Reader) bool {
	f, ok := in.(*os.File)
	if !ok {
		return false
	}
	info, err := f.Stat()
	if err != nil || info.Mode().Type() != os.ModeNamedPipe || info.Size() > 0 { // on macOS, a pipe has a size too
		return err == nil && info.Size() > 0
	}
	fds := []unix.PollFd{{Fd: int32(f.Fd()), Events: unix.POLLIN}}
	_, _ = unix.Poll(fds, 0) // an error only suppresses the caller's warning
	return runtime.GOOS == "linux" && fds[0].Revents&unix.POLLIN != 0
}

// readEnv reads the values of --env. A name alone takes its value from the user's environment.
func (e *execCmd) readEnv() error {
	e.start.Env = map[string]string{}
	for _, word := range e.env {
		name, value, ok := strings.Cut(word, "=")
		if !ok {
			value, ok = e.cli.env(name)
		}
		if !ok || name == "" {
			return usagef("%s: --env %s: write NAME=VALUE, or the name of a variable that is set", e.verb, textfile.QuoteArgForMessage(word))
		}
		e.start.Env[name] = value
	}
	return nil
}

// startFrameKind returns the kind of the first frame, which carries the command. exec needs a newer kind for --user and
// --env.
func (e *execCmd) startFrameKind() byte {
	if e.verb == "exec" && (e.start.User != "" || len(e.start.Env) > 0) {
		return wire.FrameStartAs
	}
	return wire.FrameStart
}

func (e *execCmd) run(ctx context.Context, t target, command []string) error {
	if _, err := wire.Of(e.cli.mesh()); err != nil { // a wrong address is a usage error
		return err
	}

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	r, w := io.Pipe()
	defer w.Close()
	start := api.ExecStart{Command: command, Terminal: e.terminal}
	if e.terminal {
		restore, err := e.enterRawMode(&start)
		if err != nil {
			return usagef("%s %s: %w", e.verb, t, err)
		}
		defer restore()
	}

	go e.sendInput(ctx, w, start) // ends with the pipe or the process: a terminal read cannot be cancelled
	begin := e.cli.mesh().Exec
	if e.verb == "run" {
		begin = e.cli.mesh().Run
	}
	out, err := begin(ctx, t.String(), r)
	if err != nil {
		return &exitError{exitNotRun, fmt.Errorf("%s %s: %w", e.verb, t, err)}
	}
	defer out.Close()

	end, err := e.receiveOutput(out)
	switch {
	case ctx.Err() != nil:
		return &exitError{exitNotRun, fmt.Errorf("%s %s: interrupted, and the command with it", e.verb, t)}
	case isCode(err, api.CodeDenied):
		return &exitError{exitNotRun, fmt.Errorf("%s %s: the command was ended: %w", e.verb, t, err)}
	case err != nil:
		return &exitError{exitNotRun, fmt.Errorf("%s %s: the connection broke, and the command ended with it: %w", e.verb, t, err)}
	case end.Error != "":
		return &exitError{exitNotRun, fmt.Errorf("%s %s: %s", e.verb, t, end.Error)}
	case end.Signal != "":
		return &exitError{end.Code, fmt.Errorf("%s %s: the command was ended by %s", e.verb, t, end.Signal)}
	case end.Code != 0:
		return &exitError{end.Code, errors.New("")}
	}
	return nil
}

// enterRawMode puts the local terminal into raw mode, and returns a function that restores
// it.
func (e *execCmd) enterRawMode(start *api.ExecStart) (restore func(), err error) {
	fd := int(os.Stdin.Fd())
	if e.cli.in != io.Reader(os.Stdin) || !term.IsTerminal(fd) {
		return nil, errors.New("-t needs a terminal here; leave it out")
	}
	e.stdin, start.Term = true, e.cli.getenv("TERM")
	start.ExecSize = terminalSize()
	state, err := term.MakeRaw(fd)
	if err != nil {
		return nil, err
	}
	return func() { _ = term.Restore(fd, state) }, nil
}

func terminalSize() api.ExecSize {
	cols, rows, _ := term.GetSize(int(os.Stdin.Fd())) // on error the size stays zero, which means unknown
	return api.ExecSize{Rows: uint16(rows), Cols: uint16(cols)}
}

// sendInput sends the command to run, then standard input and each new size of the terminal, until ctx ends.
func (e *execCmd) sendInput(ctx context.Context, w *io.PipeWriter, start api.ExecStart) {
	first := e.start
	first.ExecStart = start
	if wire.WriteJSONFrame(w, e.startFrameKind(), first) != nil {
		return
	}

	if start.Terminal {
		resized := make(chan os.Signal, 1)
		signal.Notify(resized, syscall.SIGWINCH)
		defer signal.Stop(resized)
		go func() {
			for {
				select {
				case <-resized:
					_ = wire.WriteJSONFrame(w, wire.FrameSize, terminalSize())
				case <-ctx.Done():
					return
				}
			}
		}()
	}

	buf := make([]byte, 32<<10)
	for e.stdin {
		n, err := e.cli.in.Read(buf)
		if n > 0 && wire.WriteFrame(w, wire.FrameStdin, buf[:n]) != nil {
			return
		}
		if err != nil {
			break
		}
	}
	_ = wire.WriteFrame(w, wire.FrameStdin, nil) // signal EOF with an empty frame; closing the stream would end the command
	<-ctx.Done()
}

// receiveOutput prints the remote command's output until its end frame arrives, and returns that frame.
func (e *execCmd) receiveOutput(out io.Reader) (end api.ExecEnd, err error) {
	for {
		kind, data, err := wire.ReadFrame(out)
		if err != nil {
			return end, err
		}
		switch kind {
		case wire.FrameStdout:
			_, err = e.cli.out.Write(data)
		case wire.FrameStderr:
			_, err = e.cli.errs.Write(data)
		case wire.FrameEnd:
			return end, json.Unmarshal(data, &end)
		}
		if err != nil {
			return end, err
		}
	}
}
