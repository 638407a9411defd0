package senses

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/reflexes"
)

// CommandConfig configures a Command.
type CommandConfig struct {
	// Target is the name by which rules refer to this sensor: lower-case letters, digits and dashes. Required.
	Target string
	// Run runs the command once, until it exits or ctx ends, and returns its output;
	// required. An *fs.PathError means that it could not be started.
	Run func(ctx context.Context) ([]byte, error)
	// Interval is the time from one start of the command to the next, from 100 ms to 1 min. Default: 10 s.
	Interval time.Duration
	// Now is the boot clock; required.
	Now Clock
}

func (c *CommandConfig) validate() error {
	c.Interval = orDefault(c.Interval, 10*time.Second)
	switch {
	case c.Now == nil:
		return errNoClock
	case !isValidSenseName(c.Target):
		return errBadName
	case c.Run == nil:
		return errors.New("it needs a command to run")
	case c.Interval < 100*time.Millisecond || c.Interval > time.Minute:
		return fmt.Errorf("interval %s: want 100ms to 1m", c.Interval)
	}
	return nil
}

var errBadName = errors.New("its name (Target) is not of 1 to 63 lower-case letters, digits and dashes")

// isValidSenseName reports whether s is a valid name for a user-defined sensor.
func isValidSenseName(s string) bool {
	for i, c := range s {
		if (c < 'a' || c > 'z') && (c < '0' || c > '9') && (c != '-' || i == 0) {
			return false
		}
	}
	return s != "" && len(s) <= 63
}

// Command runs a command periodically and reports the first line of its output, as text
// and, if possible, as a number. A failed command yields no value.
type Command struct {
	cfg    CommandConfig
	target reflexes.Target
}

// NewCommand returns a sensor that runs a user's command periodically and reports its output.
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
	return []reflexes.VarID{reflexes.SenseOK, reflexes.SenseValue, reflexes.SenseText}
}

// Run implements Sense.
func (c *Command) Run(ctx context.Context, emit Emit) error {
	return pollEvery(ctx, c.cfg.Now, c.cfg.Interval, func() error {
		out, err := c.cfg.Run(ctx)
		if ctx.Err() != nil {
			return nil
		}
		if failed, ok := errors.AsType[*fs.PathError](err); ok {
			return failed // the command could not be started
		}
		emit(c.readingsFromOutput(out, err))
		return nil
	})
}

func (c *Command) readingsFromOutput(out []byte, err error) []reflexes.Reading {
	at := c.cfg.Now()
	readings := []reflexes.Reading{newReading(reflexes.SenseOK, c.target, reflexes.Bool(err == nil), at)}
	text := firstLineAsValue(out)
	if err != nil || text == "" {
		return appendEmptyReadings(readings, c.target, at, reflexes.SenseValue, reflexes.SenseText)
	}
	readings = append(readings, newReading(reflexes.SenseText, c.target, reflexes.Text(text), at))
	v, err := strconv.ParseFloat(text, 64)
	if err != nil || math.IsInf(v, 0) || math.IsNaN(v) {
		return appendEmptyReadings(readings, c.target, at, reflexes.SenseValue)
	}
	return append(readings, newReading(reflexes.SenseValue, c.target, reflexes.Float(v), at))
}

// firstLineAsValue returns the first non-empty line, cut to the size of a text value.
func firstLineAsValue(out []byte) string {
	const most = 256
	line := firstLine(out)
	if len(line) > most {
		line = strings.ToValidUTF8(line[:most], "")
	}
	return line
}
