package senses

import (
	"context"
	"errors"
	"fmt"

	"github.com/ganglion-mesh/ganglion/internal/lib/procfs"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

// CopyPressure reports the share of time that a copy's tasks wait for CPU, memory or
// I/O. The copy needs its own control group of version 2, with or without controllers.
type CopyPressure struct{ cfg CopiesConfig }

// NewCopyPressure returns a sense that reports the CPU, memory and I/O pressure (PSI) of each copy.
func NewCopyPressure(cfg CopiesConfig) (*CopyPressure, error) {
	if err := cfg.validate(); err != nil {
		return nil, fmt.Errorf("set up the sense of the pressure of copies: %w", err)
	}
	return &CopyPressure{cfg: cfg}, nil
}

// Name implements Sense.
func (p *CopyPressure) Name() string { return "copy-pressure" }

var copyPressureVars = []reflexes.VarID{reflexes.AppPSICPUSome10s, reflexes.AppPSIMemoryFull10s, reflexes.AppPSIIOFull10s}

// Vars implements Sense.
func (p *CopyPressure) Vars() []reflexes.VarID { return copyPressureVars }

// Run implements Sense.
func (p *CopyPressure) Run(ctx context.Context, emit Emit) error {
	track, err := newCopyTracker(p.cfg, p.open, copyPressureVars)
	if err != nil {
		return err
	}
	defer track.close()
	return pollEvery(ctx, p.cfg.Now, p.cfg.Interval, func() error {
		track.readings = track.readings[:0]
		track.refresh()
		for _, c := range track.copies {
			if c.files == nil {
				continue
			}
			facts, err := c.files.readAll()
			track.readings = append(track.readings, facts...)
			if err != nil {
				track.drop(c)
			}
		}
		emit(track.readings)
		return nil
	})
}

var errNoOwnCgroup = errors.New("no control group of its own")

// open opens the pressure files in one copy's control group.
func (p *CopyPressure) open(c Copy, d cgroupDirs) (*pressureGauge, error) {
	if d.v2 == "" {
		return nil, errNoOwnCgroup
	}

	g := &pressureGauge{now: p.cfg.Now, refresh: p.cfg.Interval}
	t := reflexes.CopyTarget(c.ID)
	for _, f := range []struct {
		name       string
		some, full reflexes.VarID
	}{
		{"cpu", reflexes.AppPSICPUSome10s, 0},
		{"memory", 0, reflexes.AppPSIMemoryFull10s},
		{"io", 0, reflexes.AppPSIIOFull10s},
	} {
		file, err := procfs.Open(d.v2+"/"+f.name+".pressure", 256)
		if err != nil {
			g.close()
			return nil, err
		}
		g.add(file, t, p.cfg.Interval, 0, f.some, 0, f.full)
	}
	return g, nil
}
