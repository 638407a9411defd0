package senses

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"math"
	"path/filepath"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/lib/procfs"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

// PressureConfig configures the sense for the host's CPU, memory and I/O pressure (PSI).
type PressureConfig struct {
	// Now is the boot clock; required.
	Now Clock
	// Dir holds the files cpu, memory and io. Default: /proc/pressure.
	Dir string
	// Interval is the time between two reads while the host is under pressure. If the kernel refuses PSI triggers, it
	// applies at all times. The default of 40 ms lets a rule act within the required 60 ms of a threshold being crossed,
	// even on a loaded host.
	Interval time.Duration
	// Refresh is how often an unchanged value is reported. It is also the time between two reads while there is no
	// pressure. Default: 500 ms.
	Refresh time.Duration
	// Window is the time window of the kernel's PSI triggers. Default: 500 ms. Without CAP_SYS_RESOURCE, kernels allow
	// only multiples of 2 s, which is too slow to be useful.
	Window time.Duration
	// Logger receives debug messages. Default: discard.
	Logger *slog.Logger
}

func (c *PressureConfig) validate() error {
	c.Dir = orDefault(c.Dir, "/proc/pressure")
	c.Interval = orDefault(c.Interval, 40*time.Millisecond)
	c.Refresh = orDefault(c.Refresh, 500*time.Millisecond)
	c.Window = orDefault(c.Window, 500*time.Millisecond)
	c.Logger = loggerOrDiscard(c.Logger)
	switch {
	case c.Now == nil:
		return errNoClock
	case c.Interval < 5*time.Millisecond || c.Interval > c.Refresh:
		return fmt.Errorf("interval %s: want 5ms to %s", c.Interval, c.Refresh)
	case c.Refresh > 900*time.Millisecond:
		return fmt.Errorf("refresh %s: want at most 900ms, or values are too old to be known", c.Refresh)
	case c.Window < 500*time.Millisecond || c.Window > 10*time.Second:
		return fmt.Errorf("window %s: the kernel allows 500ms to 10s", c.Window)
	}
	return nil
}

// Pressure reports how much of the time tasks of the host wait for a core, for
// memory, or for a disk.
type Pressure struct {
	cfg         PressureConfig
	slowPolling atomic.Bool   // no rule reads the pressure, so one read per cfg.Refresh is enough
	changed     chan struct{} // signals a change of slowPolling
}

// NewPressure returns a sense that reports the host's CPU, memory and I/O pressure (PSI).
func NewPressure(cfg PressureConfig) (*Pressure, error) {
	if err := cfg.validate(); err != nil {
		return nil, fmt.Errorf("set up the sense of pressure: %w", err)
	}
	return &Pressure{cfg: cfg, changed: make(chan struct{}, 1)}, nil
}

// hostPressure maps the files in /proc/pressure to their variables.
var hostPressure = []struct {
	file                         string
	some1, some10, full1, full10 reflexes.VarID
}{
	{"cpu", reflexes.HostPSICPUSome1s, reflexes.HostPSICPUSome10s, 0, 0}, // no "full" variables: a host's tasks never all wait for a core at once
	{"memory", reflexes.HostPSIMemorySome1s, reflexes.HostPSIMemorySome10s, reflexes.HostPSIMemoryFull1s, reflexes.HostPSIMemoryFull10s},
	{"io", reflexes.HostPSIIOSome1s, reflexes.HostPSIIOSome10s, reflexes.HostPSIIOFull1s, reflexes.HostPSIIOFull10s},
}

// Name implements Sense.
func (p *Pressure) Name() string { return "pressure" }

// Vars implements Sense.
func (p *Pressure) Vars() (ids []reflexes.VarID) {
	for _, h := range hostPressure {
		for _, id := range []reflexes.VarID{h.some1, h.some10, h.full1, h.full10} {
			if id != 0 {
				ids = append(ids, id)
			}
		}
	}
	return ids
}

// setDependentRules implements dependentRulesSetter.
func (p *Pressure) setDependentRules(rules []*reflexes.Rule, _ bool) {
	usedByRules := len(rules) > 0
	if p.slowPolling.Swap(!usedByRules) == usedByRules {
		select {
		case p.changed <- struct{}{}:
		default:
		}
	}
}

// Run implements Sense.
func (p *Pressure) Run(ctx context.Context, emit Emit) error {
	g := pressureGauge{now: p.cfg.Now, refresh: p.cfg.Refresh}
	defer g.close()
	for _, h := range hostPressure {
		f, err := procfs.Open(filepath.Join(p.cfg.Dir, h.file), 256)
		if err != nil {
			return explainMissingPSI(err)
		}
		g.add(f, reflexes.Host(), p.cfg.Interval, h.some1, h.some10, h.full1, h.full10)
	}
	wake, stop, err := p.armTriggers()
	if err != nil {
		p.cfg.Logger.Debug("pressure triggers are unavailable; polling instead", "interval", p.cfg.Interval, "because", err)
	}
	defer stop()
	return p.pollPressure(ctx, &g, wake, emit)
}

const (
	// normalPressure is the share of waiting time that is normal on any host.
	normalPressure = 1.0 / 50
	// slowPollAfter is how long pressure must stay below normalPressure before polling slows down.
	slowPollAfter = 1500 * time.Millisecond
)

// pollPressure reads the host's pressure until ctx ends. It polls slowly (cfg.Refresh) while there is none, and fast
// (cfg.Interval) once a kernel trigger signals some. Without kernel triggers, it polls fast whenever a rule uses the values.
func (p *Pressure) pollPressure(ctx context.Context, g *pressureGauge, wake <-chan struct{}, emit Emit) error {
	tick := time.NewTimer(time.Hour)
	defer tick.Stop()
	for {
		facts, err := g.readAll()
		if err != nil {
			return explainMissingPSI(err)
		}
		emit(facts)

		now, interval := p.cfg.Now(), p.cfg.Refresh
		if idle := wake != nil && now-g.pressuredAt > slowPollAfter; !idle && !p.slowPolling.Load() {
			interval = p.cfg.Interval
		}
		tick.Reset(untilNextTick(now, interval))
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		case <-p.changed:
		case _, ok := <-wake:
			if g.pressuredAt = p.cfg.Now(); !ok { // the kernel's triggers no longer work, so fall back to plain polling
				wake = nil
			}
		}
	}
}

// armTriggers sets the kernel's pressure triggers. wake is nil if that fails. The caller must
// always call stop.
func (p *Pressure) armTriggers() (wake <-chan struct{}, stop func(), err error) {
	t := &pressureTriggers{stop: -1}
	window := p.cfg.Window.Microseconds()
	for _, h := range hostPressure {
		if err := t.add(filepath.Join(p.cfg.Dir, h.file), fmt.Sprintf("some %d %d", int64(normalPressure*float64(window)), window)); err != nil {
			t.close()
			return nil, func() {}, err
		}
	}
	if err := t.start(); err != nil {
		t.close()
		return nil, func() {}, err
	}
	return t.wake, t.close, nil
}

// explainMissingPSI adds the likely cause to the error for a missing file.
func explainMissingPSI(err error) error {
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.EOPNOTSUPP) {
		return fmt.Errorf("%w (the kernel has no pressure stall information: it needs CONFIG_PSI, and perhaps psi=1 at boot)", err)
	}
	return err
}

// pressureGauge reads pressure (PSI) files, and turns their counters of waiting time into ratios.
type pressureGauge struct {
	now         Clock
	refresh     time.Duration
	meters      []*pressureMeter
	readings    []reflexes.Reading
	pressuredAt reflexes.Uptime // when any file last showed more than normalPressure
}

// pressureMeter is one open pressure file, with the ratios that are computed from it.
type pressureMeter struct {
	file    *procfs.File
	target  reflexes.Target
	started bool
	ratios  []pressureRatio
}

// pressureRatio computes one variable from a pressure file: the share of waiting time within a window.
type pressureRatio struct {
	id         reflexes.VarID
	full       bool
	window     *counterWindow
	reported   float64
	reportedAt reflexes.Uptime
	known      bool
}

// add takes ownership of a pressure file. The last four arguments are the variables under which to report its "some" and
// "full" ratios, over one and ten seconds. Pass 0 for a ratio that is not to be reported.
func (g *pressureGauge) add(f *procfs.File, t reflexes.Target, step time.Duration, some1, some10, full1, full10 reflexes.VarID) {
	m := &pressureMeter{file: f, target: t}
	for _, r := range []struct {
		id   reflexes.VarID
		full bool
		span time.Duration
	}{{some1, false, time.Second}, {some10, false, 10 * time.Second}, {full1, true, time.Second}, {full10, true, 10 * time.Second}} {
		if r.id != 0 {
			// The window should hold at least 20 samples. Accept samples at half the planned spacing, so that timer jitter
			// does not get a slightly early one discarded.
			m.ratios = append(m.ratios, pressureRatio{id: r.id, full: r.full, window: newCounterWindow(r.span, max(step, r.span/20)/2)})
		}
	}
	g.meters = append(g.meters, m)
}

// readAll reads all files and returns the readings that changed or are due for a refresh. They are valid until the next
// call.
func (g *pressureGauge) readAll() ([]reflexes.Reading, error) {
	g.readings = g.readings[:0]
	for _, m := range g.meters {
		if err := g.read(m); err != nil {
			return nil, err
		}
	}
	return g.readings, nil
}

func (g *pressureGauge) read(m *pressureMeter) error {
	text, err := m.file.Read()
	at := g.now()
	if err != nil {
		return err
	}
	p, err := procfs.ParsePressure(text)
	if err != nil {
		return fmt.Errorf("%s: %w", m.file.Path(), err)
	}
	if !m.started {
		m.started, g.pressuredAt = true, at
	}

	for i := range m.ratios {
		r := &m.ratios[i]
		total := p.Some
		if r.full {
			if !p.HasFull {
				continue
			}
			total = p.Full
		}
		v, ok := r.window.recordAndGetTimeFraction(at, total)
		if ok && r.window.span == time.Second && v > normalPressure {
			g.pressuredAt = at
		}
		if ok && r.shouldReport(v, at, g.refresh) {
			r.reported, r.reportedAt, r.known = v, at, true
			g.readings = append(g.readings, newReading(r.id, m.target, reflexes.Float(v), at))
		}
	}
	return nil
}

// ratioResolution is the least change of a ratio that is reported at once. It is finer than
// any rule needs.
const ratioResolution = 0.001

// shouldReport reports whether a value has changed enough, or is old enough, to be reported now.
func (r *pressureRatio) shouldReport(v float64, now reflexes.Uptime, refresh time.Duration) bool {
	// Repeat an unchanged value slightly before the refresh interval is over, because the next read would be too late.
	return !r.known || math.Abs(v-r.reported) >= ratioResolution || now-r.reportedAt >= refresh-refresh/10 ||
		(v == 0) != (r.reported == 0) || (v == 1) != (r.reported == 1)
}

func (g *pressureGauge) close() {
	for _, m := range g.meters {
		_ = m.file.Close()
	}
}
