package reflexes

import (
	"time"
)

// This file keeps the names that earlier releases exported.

// Deprecated: Use PermittedAction.
type Act = PermittedAction

// Deprecated: Use ActionID.
type ActID = ActionID

// Deprecated: Use SafeguardInputs.
type Authority = SafeguardInputs

// Deprecated: Use Uptime.
type Boot = Uptime

// Deprecated: Use ActionClass.
type Class = ActionClass

// Deprecated: Use DeclaredNames.
type Declared = DeclaredNames

// Deprecated: Use ShouldAnnounceFiringRules.
func (e *Engine) AnnounceDue() bool { return e.ShouldAnnounceFiringRules() }

// Deprecated: Use DistrustsPeersUntil.
func (e *Engine) Doubts() Uptime { return e.DistrustsPeersUntil() }

// Deprecated: Use RecordActionResult.
func (e *Engine) End(now Uptime, actionID ActionID, r Result, detail string) {
	e.RecordActionResult(now, actionID, r, detail)
}

// Deprecated: Use VariableValues.
func (e *Engine) Known(now Uptime, id VarID) []Seen { return e.VariableValues(now, id) }

// Deprecated: Use OnLeaseLost.
func (e *Engine) Lapsed(now Uptime, rule string, t Target) { e.OnLeaseLost(now, rule, t) }

// Deprecated: Use OnLeaseAcquired.
func (e *Engine) Leased(now Uptime, rule string, t Target) { e.OnLeaseAcquired(now, rule, t) }

// Deprecated: Use TakeLeaseRequest.
func (e *Engine) Unleased() bool { return e.TakeLeaseRequest() }

// Deprecated: Use NextWakeTime.
func (e *Engine) Wake() Uptime { return e.NextWakeTime() }

// Deprecated: Use RecentlyFiringRules.
func (e *Engine) Wants(now Uptime) []string { return e.RecentlyFiringRules(now) }

// Deprecated: Use AppendReadings.
func (e Exit) Facts(dst []Reading) []Reading { return e.AppendReadings(dst) }

// Deprecated: Use Reading.
type Fact = Reading

// Deprecated: Use RepeatSampledValues.
func Hold(script []ReplayEntry, extraTime time.Duration) []ReplayEntry {
	return RepeatSampledValues(script, extraTime)
}

// Deprecated: Use ReadingBuffer.
type Inbox = ReadingBuffer

// Deprecated: Use RateLimit.
type Limit = RateLimit

// Deprecated: Use ReplayEntry.
type Moment = ReplayEntry

// Deprecated: Use NewReadingBuffer.
func NewInbox() *ReadingBuffer { return NewReadingBuffer() }

// Deprecated: Use ParseReplayScript.
func ParseStory(text string) ([]ReplayEntry, error) { return ParseReplayScript(text) }

// Deprecated: Use JournalRecord.
type Record = JournalRecord

// Deprecated: Use CauseChainWithRule.
func (r *JournalRecord) Through() string { return r.CauseChainWithRule() }

// Deprecated: Use AppliesTo.
func (r *Rule) About(t Target) bool { return r.AppliesTo(t) }

// Deprecated: Use WithName.
func (r *Rule) Named(name string) *Rule { return r.WithName(name) }

// Deprecated: Use SingleTarget.
func (r *Rule) Only() (Target, bool) { return r.SingleTarget() }

// Deprecated: Use WithRolloutState.
func (r *Rule) Staged(s RuleRolloutState) *Rule { return r.WithRolloutState(s) }

// Deprecated: Use RolloutState.
func (r *Rule) Staging() RuleRolloutState { return r.RolloutState() }

// Deprecated: Use RestartsExitedCopy.
func (r *Rung) Revives() bool { return r.RestartsExitedCopy() }

// Deprecated: Use RuleRolloutState.
type Staging = RuleRolloutState

// Deprecated: Use LintUndeclaredNames.
func Unknown(rules []*Rule, mesh DeclaredNames) (found []Finding) {
	return LintUndeclaredNames(rules, mesh)
}
