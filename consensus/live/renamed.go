package live

import (
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/workload/image"
)

// This file keeps the names that earlier releases exported.

// Deprecated: Use DecodeProgramRun.
func DecodeRecord(data []byte) (r ProgramRun, err error) { return DecodeProgramRun(data) }

// Deprecated: Use RateLimitExpiryCommand.
func Expired(p topology.Program, obs topology.Observations) (topology.SetProgram, bool) {
	return RateLimitExpiryCommand(p, obs)
}

// Deprecated: Use ChangeLimiter.
type Governor = ChangeLimiter

// Deprecated: Use RecordCommit.
func (l *ChangeLimiter) Committed(changes AllowedChanges, now time.Time) {
	l.RecordCommit(changes, now)
}

// Deprecated: Use FilterChanges.
func (l *ChangeLimiter) Decide(input ChangeRequest, now time.Time) AllowedChanges {
	return l.FilterChanges(input, now)
}

// Deprecated: Use ResetScaleDownTimers.
func (l *ChangeLimiter) Forget() { l.ResetScaleDownTimers() }

// Deprecated: Use ChangeRequest.
type Input = ChangeRequest

// Deprecated: Use SamplesByQuery.
type Measured = SamplesByQuery

// Deprecated: Use DescribeMissingInput.
func MissingText(query intent.Read, reason string) string { return DescribeMissingInput(query, reason) }

// Deprecated: Use ResolvePinnedDigests.
func Pinned(decls intent.Intents, pins []topology.Pin, loadImage func(digest string) (image.Image, error)) (intent.Intents, error) {
	return ResolvePinnedDigests(decls, pins, loadImage)
}

// Deprecated: Use ProgramRun.
type Record = ProgramRun

// Deprecated: Use UnknownAppMessage.
func (run ProgramRun) AbsentApp(query intent.Read) string { return run.UnknownAppMessage(query) }

// Deprecated: Use MeshViewInputs.
type Source = MeshViewInputs

// Deprecated: Use AverageCPUOverReadyCopies.
func SpreadCPU(view intent.ViewData) { AverageCPUOverReadyCopies(view) }

// Deprecated: Use HashDeclarations.
func Sum(decls intent.Intents) string { return HashDeclarations(decls) }

// Deprecated: Use AllowedChanges.
type Verdict = AllowedChanges

// Deprecated: Use BuildMeshView.
func View(src MeshViewInputs) intent.ViewData { return BuildMeshView(src) }
