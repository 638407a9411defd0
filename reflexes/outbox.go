package reflexes

// outbox collects outcomes until the engine's caller takes them. It alternates between two sets of buffers, to avoid
// allocations.
type outbox struct {
	rules   *ruleSet
	journal *journal

	outcomes, taken   []Outcome
	facts, takenFacts []Fact // reused storage for the sensor readings that are attached to the outcomes
}

// take returns the queued outcomes, which are valid until the next take.
func (b *outbox) take() []Outcome {
	b.taken, b.outcomes = b.outcomes, b.taken[:0]
	b.takenFacts, b.facts = b.facts, b.takenFacts[:0]
	return b.taken
}

// emit queues a report about a rule for the engine's caller. It copies the sensor readings attached to the report. o.At must
// be the engine's current time.
func (b *outbox) emit(o Outcome) {
	// A finished action keeps its original rollout ID, because the rule may have been replaced since it began.
	if o.Kind != Finished {
		o.Stage = b.rules.stagingIDOfRule(o.Rule)
	}
	if o.Chain == "" {
		o.Chain = b.causeChainOf(o)
	}
	from := len(b.facts)
	b.facts = append(b.facts, o.Facts...)
	o.Facts = b.facts[from:len(b.facts):len(b.facts)]
	b.outcomes = append(b.outcomes, o)
}

// emitResult emits the result of an action. It takes the details from the action's journal record, because the rule may be
// gone by now, or the sensor readings may have changed.
func (b *outbox) emitResult(f *runningAction, o Outcome) {
	rec := &f.intent
	o.Rule, o.Target, o.Action, o.Act, o.Chain = rec.Rule, rec.Target, rec.Action, rec.Act, rec.Through()
	o.Facts, o.Sensed, o.Stage = rec.Facts, f.sensed, b.rules.stagingIDOfRecord(rec)
	b.emit(o)
}

// causeChainOf returns the value for o.Chain: the rules whose actions led to the outcome, followed by its own rule.
func (b *outbox) causeChainOf(o Outcome) string {
	if r := b.journal.findIntentRecord(o.Act); o.Act != 0 && r != nil {
		return r.Through()
	}
	if in := b.rules.instances[instanceKey{o.Rule, o.Target}]; in != nil {
		return appendToCauseChain(b.journal.causeChain(in.cause(o.At)), o.Rule)
	}
	return o.Rule
}
