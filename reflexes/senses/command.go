package senses

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/lib/lazyregexp"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

// CommandConfig configures a Command.
type CommandConfig struct {
	// Target is the name by which rules refer to this sense: lower-case letters, digits and dashes. Required.
	Target string
	// Execute runs the command once, until it exits or ctx ends; required.
	Execute func(ctx context.Context) CommandResult
	// Interval is the time from one start of the command to the next, from 100 ms to 1 min. Default: 10 s.
	Interval time.Duration
	// Now is the boot clock; required.
	Now Clock
}

// CommandResult describes one run of a sense's command.
type CommandResult struct {
	Exited   bool   // the program exited by itself
	TimedOut bool   // it was killed because its timeout had passed
	Status   int    // its exit status, if it exited
	Cause    string // why it did not start, or did not exit by itself
	Stdout   []byte // the start of its output
	Stderr   []byte // the end of its stderr
}

func (c *CommandConfig) validate() error {
	c.Interval = orDefault(c.Interval, 10*time.Second)
	switch {
	case c.Now == nil:
		return errNoClock
	case !isValidSenseName(c.Target):
		return errBadName
	case c.Execute == nil:
		return errors.New("it needs a command to run")
	case c.Interval < 100*time.Millisecond || c.Interval > time.Minute:
		return fmt.Errorf("interval %s: want 100ms to 1m", c.Interval)
	}
	return nil
}

var errBadName = errors.New("its name (Target) is not of 1 to 63 lower-case letters, digits and dashes")

// isValidSenseName reports whether s is a valid name for a user-defined sense.
func isValidSenseName(s string) bool {
	for i, c := range s {
		if (c < 'a' || c > 'z') && (c < '0' || c > '9') && (c != '-' || i == 0) {
			return false
		}
	}
	return s != "" && len(s) <= 63
}

// Command runs a command periodically and reports the first line of its output, as text
// and, if possible, as a number. A failed command yields no value. A command that gave no answer yields only its error:
// one that could not be executed, was lost, or was killed for another reason than its timeout.
type Command struct {
	cfg    CommandConfig
	target reflexes.Target
}

// NewCommand returns a sense that runs a user's command periodically and reports its output.
func NewCommand(cfg CommandConfig) (*Command, error) {
	if err := cfg.validate(); err != nil {
		return nil, fmt.Errorf("set up the sense %q: %w", cfg.Target, err)
	}
	return &Command{cfg: cfg, target: reflexes.Target{Scope: reflexes.ScopeSense, Name: cfg.Target}}, nil
}

// Target implements SingleTargetSense.
func (c *Command) Target() reflexes.Target { return c.target }

// Name implements Sense.
func (c *Command) Name() string { return "command:" + c.cfg.Target }

// Vars implements Sense.
func (c *Command) Vars() []reflexes.VarID {
	return []reflexes.VarID{reflexes.SenseOK, reflexes.SenseValue, reflexes.SenseText, reflexes.SenseStatus, reflexes.SenseError}
}

// Run implements Sense.
func (c *Command) Run(ctx context.Context, emit Emit) error {
	return pollEvery(ctx, c.cfg.Now, c.cfg.Interval, func() error {
		if result := c.cfg.Execute(ctx); ctx.Err() == nil {
			emit(c.readingsFromResult(result))
		}
		return nil
	})
}

func (c *Command) readingsFromResult(r CommandResult) []reflexes.Reading {
	if why := r.whyNotExecuted(); why != "" {
		r = CommandResult{Cause: why}
	}

	var ok, status, text, value reflexes.Value // Unknown unless measured
	succeeded := r.Exited && r.Status == 0
	if r.Exited || r.TimedOut {
		ok = reflexes.Bool(succeeded)
	}
	if r.Exited {
		status = reflexes.Int(int64(r.Status))
	}
	if line := clip.Prefix(firstLine(r.Stdout), maxTextValue); succeeded && line != "" {
		text = reflexes.Text(line)
		if v, err := strconv.ParseFloat(line, 64); err == nil && !math.IsInf(v, 0) && !math.IsNaN(v) {
			value = reflexes.Float(v)
		}
	}

	at := c.cfg.Now()
	return []reflexes.Reading{
		newReading(reflexes.SenseOK, c.target, ok, at),
		newReading(reflexes.SenseText, c.target, text, at),
		newReading(reflexes.SenseValue, c.target, value, at),
		newReading(reflexes.SenseStatus, c.target, status, at),
		newReading(reflexes.SenseError, c.target, errorValue(cmp.Or(r.Cause, string(r.Stderr))), at),
	}
}

// The exit statuses with which shells, env, timeout and the dynamic loader report a program that they could not execute.
const (
	statusNotExecutable = 126
	statusNotFound      = 127
)

// couldNotAsk matches the lines with which dash and bash report a program that is missing, or a file that they may not use.
// It also matches those with which systemctl and its relatives report that they have not reached systemd.
var couldNotAsk = lazyregexp.New(`(?m)^(?:\S+: (?:(?:line )?\d+: .+: (?:not found|Permission denied)|.+: command not found)` +
	`|Failed to (?:connect to (?:system scope )?bus|retrieve unit state)\b.*)$`)

// whyNotExecuted returns why a failed command could not execute one of its programs or reach systemd, or "" if it could. The status does
// not always show that: a pipeline has the status of its last program.
func (r CommandResult) whyNotExecuted() string {
	switch {
	case !r.Exited || r.Status == 0:
		return ""
	case r.Status == statusNotExecutable || r.Status == statusNotFound:
		return cmp.Or(lastLine(string(r.Stderr)), fmt.Sprintf("it ended with status %d, so a program could not be executed", r.Status))
	}
	return string(couldNotAsk().Find(r.Stderr))
}

// errorValue returns the value of sense.error for a message.
func errorValue(message string) reflexes.Value {
	return reflexes.Text(clip.Prefix(lastLine(message), maxTextValue))
}

// lastLine returns the last non-empty line of a text, without control characters.
func lastLine(text string) (last string) {
	for line := range strings.Lines(text) {
		last = cmp.Or(printableLine(line), last)
	}
	return last
}

// maxTextValue is the size of a text value in bytes.
const maxTextValue = 256
