package reflexes

import (
	"slices"
	"strings"
)

// RecordKind classifies a JournalRecord.
type RecordKind string

// The kinds of record.
const (
	RecordIntent RecordKind = "intent" // an action has been counted against the limits, and is about to begin
	RecordResult RecordKind = "result" // an action has ended
)

// JournalRecord is one line of the action journal. Every automatic action has exactly one intent record, and one result
// record unless the agent died during the action. The engine's caller writes the intent before the action, and flushes
// it first if Durable is set. A journalled action is never repeated.
type JournalRecord struct {
	Kind    RecordKind  `json:"kind"`
	Act     ActionID    `json:"act"`
	At      Uptime      `json:"at"` // time of the record, measured from the boot whose ID is in the Boot field
	Boot    string      `json:"boot,omitempty"`
	Rule    string      `json:"rule,omitempty"`
	Hash    string      `json:"hash,omitempty"`
	Target  Target      `json:"target,omitzero"` // the rule's target
	On      Target      `json:"on,omitzero"`     // the action's target; zero for a reaction, which charges none
	Class   ActionClass `json:"class,omitempty"`
	Action  string      `json:"action,omitempty"`
	Rung    int         `json:"rung,omitempty"`
	Chain   string      `json:"chain,omitempty"` // the rules whose actions led to this one; see Cause
	Loan    uint64      `json:"loan,omitempty"`  // unused; only journals written by the first release have it
	Durable bool        `json:"durable,omitempty"`
	Revives bool        `json:"revives,omitempty"` // the action restarts an exited copy, and does not count against the host's limit
	// The action holds a lease, and counts against neither the host's limit nor the back-off.
	Leased  bool      `json:"leased,omitempty"`
	OK      bool      `json:"ok,omitempty"`       // in a result: the action succeeded
	NotDone bool      `json:"not_done,omitempty"` // in a result: the action was blocked before it changed anything
	Detail  string    `json:"detail,omitempty"`
	Facts   []Reading `json:"facts,omitempty"` // the readings that the rule's condition used
}

// chainSep separates the rule names in a chain of causes.
const chainSep = ","

// causeChainDepth returns the number of rules in a chain of causes.
func causeChainDepth(chain string) int {
	if chain == "" {
		return 0
	}
	return 1 + strings.Count(chain, chainSep)
}

// CauseChainWithRule returns the comma-separated rules that are responsible for this action's effects. If an action of rule a triggered
// this action of rule b, the result is "a,b".
func (r *JournalRecord) CauseChainWithRule() string { return appendToCauseChain(r.Chain, r.Rule) }

// appendToCauseChain appends a rule to a chain of causes.
func appendToCauseChain(chain, rule string) string {
	if chain == "" {
		return rule
	}
	return chain + chainSep + rule
}

// journal keeps the recent action records, and queues new ones for the engine's caller to write.
type journal struct {
	history []JournalRecord // ring buffer of the last maxHistory records
	newest  int             // index of the newest record in history
	records []JournalRecord // new records that the caller has not fetched with TakeRecords yet
	taken   []JournalRecord
}

// take returns the queued records, which are valid until the next take.
func (j *journal) take() []JournalRecord {
	j.taken, j.records = j.records, j.taken[:0]
	return j.taken
}

// add queues a record for the engine's caller to write, and adds it to the history.
func (j *journal) add(r JournalRecord) {
	j.records = append(j.records, r)
	j.addToHistory(r)
}

// addToHistory adds a record to the in-memory history, without its readings. Those remain available in the emitted
// events and in the journal on disk.
func (j *journal) addToHistory(r JournalRecord) {
	r.Facts = nil
	if len(j.history) < maxHistory {
		j.history = append(j.history, r)
		j.newest = len(j.history) - 1
		return
	}
	j.newest = (j.newest + 1) % maxHistory
	j.history[j.newest] = r
}

// removeFromHistory removes an action from the history.
func (j *journal) removeFromHistory(actionID ActionID) {
	j.history = slices.DeleteFunc(j.historyOldestFirst(), func(r JournalRecord) bool { return r.Act == actionID })
	j.newest = len(j.history) - 1
}

// findActionStartRecord returns the record that was made at the start of an action, or nil if the history does not have it.
func (j *journal) findActionStartRecord(actionID ActionID) *JournalRecord {
	for i := range j.history {
		r := &j.history[(j.newest-i+2*len(j.history))%len(j.history)]
		if r.Act == actionID && r.Kind == RecordIntent {
			return r
		}
	}
	return nil
}

// historyOldestFirst returns the history, oldest first.
func (j *journal) historyOldestFirst() []JournalRecord {
	if len(j.history) < maxHistory {
		return j.history
	}
	return append(slices.Clone(j.history[j.newest+1:]), j.history[:j.newest+1]...)
}

// causeChain returns the rules whose actions led to cause c, in order. It returns "" if the history no longer has the
// action.
func (j *journal) causeChain(c Cause) string {
	switch c.Kind {
	case CauseChain:
		return c.Chain
	case CauseAct:
		if r := j.findActionStartRecord(c.Act); r != nil {
			return r.CauseChainWithRule()
		}
	}
	return ""
}

// checkCauseMayTriggerRule checks whether a rule may react to a change with the given cause. Rules must ignore user
// requests, deploys and feedback loops. It returns the reason to ignore the change, or ReasonNone.
func (j *journal) checkCauseMayTriggerRule(inst *ruleInstance, c Cause) Reason {
	switch c.Kind {
	case CauseRequested:
		return ReasonRequested
	case CauseDeploy:
		return ReasonDeploying
	case CauseAct, CauseChain:
		chain := j.causeChain(c)
		for rule := range strings.SplitSeq(chain, chainSep) {
			if rule == inst.rule.Name {
				return ReasonOwnAct
			}
		}
		if causeChainDepth(chain) >= maxChainDepth {
			return ReasonDepth
		}
	}
	return ReasonNone
}
