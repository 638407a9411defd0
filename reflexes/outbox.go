package reflexes

// outbox collects outcomes until the engine's caller takes them. It alternates between two sets of buffers, to avoid
// allocations.
type outbox struct {
	rules   *ruleSet
	journal *journal

	outcomes, taken         []Outcome
	readings, takenReadings []Reading // reused storage for the readings that are attached to the outcomes
}

// take returns the queued outcomes, which are valid until the next take.
func (b *outbox) take() []Outcome {
	b.taken, b.outcomes = b.outcomes, b.taken[:0]
	b.takenReadings, b.readings = b.readings, b.takenReadings[:0]
	return b.taken
}

// emit queues a report about a rule for the engine's caller. It copies the readings attached to the report. o.At must
// be the engine's current time.
func (b *outbox) emit(o Outcome) {
	// A finished action keeps its original rollout ID, because the rule may have been replaced since it began.
	if o.Kind != Finished {
		o.Stage = b.rules.stagingIDOfRule(o.Rule)
	}
	if o.Chain == "" {
		o.Chain = b.causeChainOf(o)
	}
	from := len(b.readings)
	b.readings = append(b.readings, o.Facts...)
	o.Facts = b.readings[from:len(b.readings):len(b.readings)]
	b.outcomes = append(b.outcomes, o)
}

// emitResult emits the result of an action. It takes the details from the action's journal record, because the rule may be
// gone by now, or the readings may have changed.
func (b *outbox) emitResult(action *runningAction, o Outcome) {
	rec := &action.startRecord
	o.Rule, o.Target, o.Action, o.Act, o.Chain = rec.Rule, rec.Target, rec.Action, rec.Act, rec.CauseChainWithRule()
	o.Facts, o.Sensed, o.Stage = rec.Facts, action.sensedAt, b.rules.stagingIDOfRecord(rec)
	b.emit(o)
}

// causeChainOf returns the value for o.Chain: the rules whose actions led to the outcome, followed by its own rule.
func (b *outbox) causeChainOf(o Outcome) string {
	if r := b.journal.findActionStartRecord(o.Act); o.Act != 0 && r != nil {
		return r.CauseChainWithRule()
	}
	if inst := b.rules.instances[instanceKey{o.Rule, o.Target}]; inst != nil {
		return appendToCauseChain(b.journal.causeChain(inst.triggerCause(o.At)), o.Rule)
	}
	return o.Rule
}
