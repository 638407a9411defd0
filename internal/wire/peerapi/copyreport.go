package peerapi

import (
	"net/netip"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// CopyReport is one copy of a Report: the wire form of a state.CopyObs.
type CopyReport struct {
	ID         string             `json:"id"`
	Version    string             `json:"version"`
	Generation uint64             `json:"generation"`
	State      topology.CopyState `json:"state"`
	Ready      bool               `json:"ready"`
	ReadyMS    int64              `json:"ready_ms"`
	UnreadyMS  int64              `json:"unready_ms,omitempty"` // milliseconds since the copy was last ready
	BestMS     int64              `json:"best_ms,omitempty"`    // longest time for which the copy was ready without a break
	AgeMS      int64              `json:"age_ms"`
	Failed     bool               `json:"failed,omitempty"`
	Done       uint64             `json:"done,omitempty"` // the last generation that ran to completion
	Why        string             `json:"why,omitempty"`
	Pid        int                `json:"pid,omitempty"`
	Restarts   int                `json:"restarts,omitempty"`
	Since      *time.Time         `json:"since,omitempty"`
	Addr       netip.Addr         `json:"addr,omitzero"` // the copy's IP address, if it has a network of its own

	// LapsedMS is the length of the longest period of readiness that ended in an exit or a failed health check.
	LapsedMS  int64  `json:"lapsed_ms,omitempty"`
	LapsedWhy string `json:"lapsed_why,omitempty"`

	GaveUp    bool `json:"gave_up,omitempty"`    // the copy has failed, and is never restarted
	Spared    bool `json:"spared,omitempty"`     // the copy is starting, and update.deadline does not apply to it yet
	SlowStart bool `json:"slow_start,omitempty"` // the copy keeps running although its first checks fail

	DataChanged bool `json:"data_changed,omitempty"` // a version that is not proved yet may have changed the copy's data

	// Crashes counts how often the copy has recently died, either by exiting or by being restarted as unhealthy. It is set
	// only for repeated crashes.
	Crashes int `json:"crashes,omitempty"`

	Loading    bool `json:"loading,omitempty"` // the restored copy has not yet loaded the dump from its backup
	LoadFailed bool `json:"load_failed,omitempty"`

	Selected state.Selection `json:"selected,omitempty"`

	OutOfMemory bool  `json:"out_of_memory,omitempty"` // the last run that ended was killed for memory
	MemoryLimit int64 `json:"memory_limit,omitempty"`  // the memory limit at which the copy was killed

	DataBytes   int64      `json:"data_bytes,omitempty"`   // size of the copy's data, if its app has volumes
	DataWritten *time.Time `json:"data_written,omitempty"` // time of the last write to that data

	Smoke    uint64           `json:"smoke,omitempty"`     // the latest requested run of smoke checks
	SmokeEnd state.SmokeState `json:"smoke_end,omitempty"` // result of the smoke checks; empty while they are running
	SmokeWhy string           `json:"smoke_why,omitempty"`
}

// NewCopyReport returns the wire form of the status of copy id.
func NewCopyReport(id string, o state.CopyObs) CopyReport {
	c := CopyReport{
		ID: id, Version: o.Version, Generation: o.Generation, State: o.State, Ready: o.Ready,
		ReadyMS: o.ReadyFor.Milliseconds(), UnreadyMS: o.UnreadyFor.Milliseconds(), BestMS: o.BestReady.Milliseconds(),
		AgeMS: o.Age.Milliseconds(), Failed: o.Failed, Why: o.Why, SlowStart: o.SlowStart, Selected: o.Selected,
		GaveUp: o.GaveUp, Spared: o.Spared, Done: o.Done, Pid: o.Pid, Restarts: o.Restarts, Addr: o.Addr,
		LapsedMS: o.LapsedAfter.Milliseconds(), LapsedWhy: o.LapsedWhy, OutOfMemory: o.OutOfMemory, MemoryLimit: o.MemoryLimit,
		Smoke: o.Smoke, SmokeEnd: o.SmokeEnd, SmokeWhy: o.SmokeWhy, DataBytes: o.DataBytes, Crashes: o.Crashes, Loading: o.Loading, LoadFailed: o.LoadFailed,
		DataChanged: o.DataChanged,
	}
	if !o.DataWritten.IsZero() {
		c.DataWritten = new(o.DataWritten)
	}
	if !o.Since.IsZero() {
		c.Since = new(o.Since)
	}
	return c
}

// Obs converts the report back to a state.CopyObs. The argument is the time since the report arrived, and is added to the
// copy's age and ready time. UnreadyFor is left zero, because the leader tracks that separately.
func (c CopyReport) Obs(age time.Duration) state.CopyObs {
	o := state.CopyObs{
		Version: c.Version, Generation: c.Generation, State: c.State, Ready: c.Ready,
		Age: time.Duration(c.AgeMS)*time.Millisecond + age, Failed: c.Failed, Why: c.Why, SlowStart: c.SlowStart, Selected: c.Selected,
		GaveUp: c.GaveUp, Spared: c.Spared, Done: c.Done, Pid: c.Pid, Restarts: c.Restarts, Addr: c.Addr, OutOfMemory: c.OutOfMemory, MemoryLimit: c.MemoryLimit,
		LapsedAfter: time.Duration(c.LapsedMS) * time.Millisecond, LapsedWhy: c.LapsedWhy,
		Smoke: c.Smoke, SmokeEnd: c.SmokeEnd, SmokeWhy: c.SmokeWhy, DataBytes: c.DataBytes, Crashes: c.Crashes, Loading: c.Loading, LoadFailed: c.LoadFailed,
		DataChanged: c.DataChanged,
	}
	if c.DataWritten != nil {
		o.DataWritten = *c.DataWritten
	}
	if c.Since != nil {
		o.Since = *c.Since
	}
	if c.Ready {
		o.ReadyFor = time.Duration(c.ReadyMS)*time.Millisecond + age
	}
	o.BestReady = max(time.Duration(c.BestMS)*time.Millisecond, o.ReadyFor)
	return o
}
