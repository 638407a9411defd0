package peerapi

import (
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
)

// CopyReport is one copy of a Report: the wire form of a state.CopyObs.
type CopyReport struct {
	ID string `json:"id"`
	state.CopyFacts

	ReadyMS   int64 `json:"ready_ms"`
	UnreadyMS int64 `json:"unready_ms,omitempty"` // milliseconds since the copy was last ready
	BestMS    int64 `json:"best_ms,omitempty"`    // longest time for which the copy was ready without a break
	AgeMS     int64 `json:"age_ms"`
	// LapsedMS is the length of the longest period of readiness that ended in an exit or a failed health check.
	LapsedMS int64 `json:"lapsed_ms,omitempty"`

	Since       *time.Time `json:"since,omitempty"`
	DataWritten *time.Time `json:"data_written,omitempty"` // time of the last write to the copy's data
}

// NewCopyReport returns the wire form of the status of copy id.
func NewCopyReport(id string, o state.CopyObs) CopyReport {
	c := CopyReport{
		ID: id, CopyFacts: o.CopyFacts,
		ReadyMS: o.ReadyFor.Milliseconds(), UnreadyMS: o.UnreadyFor.Milliseconds(), BestMS: o.BestReady.Milliseconds(),
		AgeMS: o.Age.Milliseconds(), LapsedMS: o.LapsedAfter.Milliseconds(),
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
		CopyFacts:   c.CopyFacts,
		Age:         time.Duration(c.AgeMS)*time.Millisecond + age,
		LapsedAfter: time.Duration(c.LapsedMS) * time.Millisecond,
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
