package senses

import (
	"bytes"
	"context"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/reflexes"
)

// script is a sense that runs a shell script, with a directory to write in as $1.
func script(t testing.TB, text string) (c *Command, dir string) {
	t.Helper()
	dir = t.TempDir()
	return must[*Command](t)(NewCommand(CommandConfig{
		Target: "x", Now: bootNow, Interval: 100 * time.Millisecond,
		Execute: execute("/bin/sh", "-c", text, "sh", dir),
	})), dir
}

func execute(program string, args ...string) func(context.Context) CommandResult {
	return func(ctx context.Context) CommandResult {
		cmd := exec.CommandContext(ctx, program, args...)
		var stderr bytes.Buffer
		cmd.Stderr = &stderr
		out, err := cmd.Output()
		if cmd.ProcessState == nil {
			return CommandResult{Cause: err.Error()}
		}
		return CommandResult{Exited: cmd.ProcessState.Exited(), Status: cmd.ProcessState.ExitCode(), Stdout: out, Stderr: stderr.Bytes()}
	}
}

func TestCommandReportsItsOutput(t *testing.T) {
	c, dir := script(t, `if test -e $1/fail; then echo 9; exit 3; elif test -e $1/word; then echo; echo " warm  "; echo 5; else echo 21.5; fi`)
	e := listen(t, c)
	e.waitFor(reflexes.SenseValue, "x", is(reflexes.Float(21.5)))
	e.waitFor(reflexes.SenseText, "x", is(reflexes.Text("21.5")))
	e.waitFor(reflexes.SenseOK, "x", is(reflexes.Bool(true)))
	put(t, dir, "word", "")
	e.waitFor(reflexes.SenseText, "x", is(reflexes.Text("warm")))
	e.waitFor(reflexes.SenseValue, "x", unknown)
	put(t, dir, "fail", "")
	f := e.waitFor(reflexes.SenseOK, "x", is(reflexes.Bool(false)))
	e.waitFor(reflexes.SenseText, "x", unknown)
	if f.Target != c.Target() || f.At > bootNow() {
		t.Errorf("%v", f)
	}
	for _, f := range e.all() {
		if f.Value == reflexes.Float(9) {
			t.Errorf("a command that failed is believed: %v", f)
		}
	}
}

// TestStoppingACommandSensorCancelsItsRunningCommand: stopping the sense cancels the running command and emits no
// fact.
func TestStoppingACommandSensorCancelsItsRunningCommand(t *testing.T) {
	begun, ended := make(chan struct{}), make(chan struct{})
	c := must[*Command](t)(NewCommand(CommandConfig{Target: "x", Now: bootNow, Execute: func(ctx context.Context) CommandResult {
		close(begun)
		<-ctx.Done()
		close(ended)
		return CommandResult{Cause: ctx.Err().Error()}
	}}))
	e := listen(t, c)
	<-begun
	e.stop()
	<-ended
	if e.heard() != 0 {
		t.Errorf("told: %v", e.all())
	}
}

func TestSenseWithAMissingProgramReportsAnErrorAndNoValues(t *testing.T) {
	c := must[*Command](t)(NewCommand(CommandConfig{Target: "x", Now: bootNow, Execute: execute("/nowhere/to be found")}))
	e := listen(t, c)
	e.waitFor(reflexes.SenseError, "x", func(v reflexes.Value) bool { return strings.Contains(v.AsString(), "/nowhere/to be found") })
	for _, f := range e.all() {
		if f.Var != reflexes.SenseError && f.Value.Known() {
			t.Errorf("a command that did not start has measured %v", f)
		}
	}
}

func TestCommandSenseReportsExitStatusAndLastStderrLine(t *testing.T) {
	c := must[*Command](t)(NewCommand(CommandConfig{Target: "x", Now: bootNow, Execute: says("")}))
	five := []byte("5\n")
	for _, tt := range []struct {
		result CommandResult
		want   string // ok, text, value, status, error
	}{
		{CommandResult{Exited: true, Stdout: five}, `true "5" 5 0 ""`},
		{CommandResult{Exited: true, Stdout: five, Stderr: []byte("denied\n")}, `true "5" 5 0 "denied"`},
		{CommandResult{Exited: true, Status: 7, Stdout: five, Stderr: []byte("first\n\x1blast\x00one\r\n \n")}, `false ? ? 7 "last one"`},
		{CommandResult{TimedOut: true, Cause: "too slow", Stdout: five, Stderr: []byte("waiting")}, `false ? ? ? "too slow"`},
		{CommandResult{Cause: "killed", Stdout: five}, `? ? ? ? "killed"`},
		{CommandResult{Exited: true, Status: 127}, `? ? ? ? "it ended with status 127, so a program could not be executed"`},
		{CommandResult{Cause: "no such user"}, `? ? ? ? "no such user"`},
	} {
		var got []string
		for _, f := range c.readingsFromResult(tt.result) {
			got = append(got, f.Value.String())
		}
		if strings.Join(got, " ") != tt.want {
			t.Errorf("%+v gives %s, want %s", tt.result, got, tt.want)
		}
	}
	if got, want := errorValue("x"+strings.Repeat("ä", 500)).AsString(), "x"+strings.Repeat("ä", 127); got != want {
		t.Errorf("a long line is cut to %q", got)
	}
}

func TestProgramThatAShellCannotExecuteIsNoFailure(t *testing.T) {
	c := must[*Command](t)(NewCommand(CommandConfig{Target: "x", Now: bootNow, Execute: says("")}))
	dir := t.TempDir()
	put(t, dir, "crul", "not executable")
	for script, want := range map[string]reflexes.Value{
		"crul":                              {},
		"$1/crul":                           {},
		"env crul":                          {},
		"crul | grep -q PONG":               {},
		"$1/crul | grep -q PONG":            {},
		"crul || exit 1":                    {},
		"test $(crul) -gt 3":                {},
		"crul || true":                      reflexes.Bool(true),
		"echo 'crul: not found' >&2; false": reflexes.Bool(false),
		"cat $1/crul.pid":                   reflexes.Bool(false),
		"read pid <$1/crul.pid":             reflexes.Bool(false),
	} {
		for _, shell := range []string{"sh", "bash"} {
			if _, err := exec.LookPath(shell); err != nil {
				continue
			}
			facts := c.readingsFromResult(execute("env", "LC_ALL=C", shell, "-c", script, shell, dir)(t.Context()))
			ok, _ := last(facts, reflexes.SenseOK, "x")
			status, _ := last(facts, reflexes.SenseStatus, "x")
			why, _ := last(facts, reflexes.SenseError, "x")
			if ok != want || status.Known() != want.Known() || !strings.Contains(why.AsString(), "crul") {
				t.Errorf("%s -c %q: ok is %v, want %v; status %v, error %v", shell, script, ok, want, status, why)
			}
		}
	}
}

func TestSystemctlThatCannotReachSystemdGivesNoAnswer(t *testing.T) {
	c := must[*Command](t)(NewCommand(CommandConfig{Target: "x", Now: bootNow, Execute: says("")}))
	for stderr, want := range map[string]reflexes.Value{
		"Failed to connect to bus: No such file or directory\n":                                  {},
		"Failed to connect to system scope bus via local transport: No such file or directory\n": {},
		"Failed to retrieve unit state: Transport endpoint is not connected\n":                   {},
		"curl: (7) Failed to connect to bus port 80 after 0 ms\n":                                reflexes.Bool(false),
	} {
		if ok, _ := last(c.readingsFromResult(CommandResult{Exited: true, Status: 1, Stderr: []byte(stderr)}), reflexes.SenseOK, "x"); ok != want {
			t.Errorf("after %q, ok is %v, want %v", stderr, ok, want)
		}
	}
}

func TestCommandOutputIsConvertedToReadings(t *testing.T) {
	c := must[*Command](t)(NewCommand(CommandConfig{Target: "x", Now: bootNow, Execute: says("")}))
	long := strings.Repeat("ä", 500)
	for out, want := range map[string]struct {
		text  string
		value reflexes.Value
	}{
		"":            {"", reflexes.Value{}},
		"\n \n":       {"", reflexes.Value{}},
		"-1e3":        {"-1e3", reflexes.Float(-1000)},
		"NaN":         {"NaN", reflexes.Value{}},
		"+Inf\n":      {"+Inf", reflexes.Value{}},
		"\x1b[31m5\n": {"[31m5", reflexes.Value{}},
	} {
		facts := c.readingsFromResult(CommandResult{Exited: true, Stdout: []byte(out)})
		if text, _ := last(facts, reflexes.SenseText, "x"); text.Known() != (want.text != "") || text.Known() && text.AsString() != want.text {
			t.Errorf("%q: text %v", out, text)
		}
		if v, ok := last(facts, reflexes.SenseValue, "x"); !ok || v != want.value {
			t.Errorf("%q: value %v", out, v)
		}
	}
	if text, _ := last(c.readingsFromResult(CommandResult{Exited: true, Stdout: []byte(long)}),
		reflexes.SenseText, "x"); len(text.AsString()) > 256 || !strings.HasPrefix(long, strings.TrimSuffix(text.AsString(), "…")) {
		t.Errorf("%d bytes: %v", len(text.AsString()), text)
	}
}

// says returns a command that only prints text.
func says(text string) func(context.Context) CommandResult {
	return func(context.Context) CommandResult {
		return CommandResult{Exited: true, Stdout: []byte(text)}
	}
}

func TestNewCommandRefusesInvalidConfig(t *testing.T) {
	good := CommandConfig{Target: "x", Now: bootNow, Execute: says("")}
	if _, err := NewCommand(good); err != nil {
		t.Fatal(err)
	}
	for name, change := range map[string]func(c *CommandConfig){
		"no clock":   func(c *CommandConfig) { c.Now = nil },
		"no name":    func(c *CommandConfig) { c.Target = "" },
		"a bad name": func(c *CommandConfig) { c.Target = "../x" },
		"no command": func(c *CommandConfig) { c.Execute = nil },
		"too often":  func(c *CommandConfig) { c.Interval = time.Millisecond },
	} {
		cfg := good
		change(&cfg)
		if _, err := NewCommand(cfg); err == nil {
			t.Errorf("%s: accepted", name)
		}
	}
}
