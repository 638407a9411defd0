package state

import (
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// MaxBatch is the maximum number of commands in a Batch.
const MaxBatch = 1000

// Batch is the command that applies several commands in order, under one log index. If one of them is rejected, the state
// stays as it was. The commands get the requester and the time of the batch, and have no request ids of their own.
type Batch struct {
	Commands []Command `json:"commands"`
}

// FitsInBatch reports whether a Batch may hold the command. A move does not fit, because its log index is the id of its
// transfer. Neither does the rollout of a secret, whose events would omit an app that the batch has changed before.
func (c Command) FitsInBatch() bool {
	if _, _, err := c.payload(); err != nil {
		return false
	}
	return c.SetRunning != nil || c.RestartApp != nil || c.Rollback != nil || c.DeleteApp != nil || c.Dismiss != nil || c.Backup != nil ||
		c.Release != nil || c.PutSecret != nil && len(c.PutSecret.Apps) == 0 || c.OnlyRecordsRollout()
}

// OnlyRecordsRollout reports whether c records the progress of a rollout, and changes neither the app's version nor its
// copies. A Batch may hold such a command from WriterLevel on.
func (c Command) OnlyRecordsRollout() bool {
	r := c.SetRollout
	return r != nil && !r.Flip && !r.Revert && !r.UndoRevert
}

func (b Batch) recordsRollouts() bool {
	return slices.ContainsFunc(b.Commands, Command.OnlyRecordsRollout)
}

// steps returns the commands that c applies: those of its batch, or c itself.
func (c Command) steps() ([]Command, *topology.Rejected) {
	if c.Batch == nil {
		return []Command{c}, nil
	}
	steps := slices.Clone(c.Batch.Commands)
	if len(steps) == 0 || len(steps) > MaxBatch {
		return nil, reject(topology.RejectInvalid, "apply batch: it has %d commands, want 1 to %d", len(steps), MaxBatch)
	}
	for i := range steps {
		if !steps[i].FitsInBatch() {
			return nil, reject(topology.RejectInvalid, "apply batch: command %d needs a log entry of its own", i+1)
		}
		steps[i].By, steps[i].At = c.By, c.At
	}
	return steps, nil
}

// withComputedFields fills in each command of a batch from the state that the commands before it leave.
func (b Batch) withComputedFields(s *State) Batch {
	if !slices.ContainsFunc(b.Commands, func(c Command) bool { return !c.OnlyRecordsRollout() }) {
		return b // these commands have no computed fields
	}
	b.Commands = slices.Clone(b.Commands)
	for i, c := range b.Commands {
		b.Commands[i] = s.FillInComputedFields(c)
		s, _ = s.Apply(s.revision+1, b.Commands[i]) // a rejection comes again when the batch is applied
	}
	return b
}

// HasAccepted reports whether a command with this request id is among the last MaxRequests that were accepted.
func (s *State) HasAccepted(requestID string) bool {
	_, ok := s.requests.Get([]byte(requestID))
	return ok
}

// AcceptedAt returns the log index of the command with this request id, if HasAccepted knows it.
func (s *State) AcceptedAt(requestID string) (index uint64, ok bool) {
	record, ok := s.requests.Get([]byte(requestID))
	return record.Index, ok
}
