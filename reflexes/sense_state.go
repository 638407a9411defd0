package reflexes

import (
	"fmt"
	"slices"
)

// senseStateVars say how a sense of a user is doing. A rule has them for each sense that it reads.
var senseStateVars = []VarID{SenseOK, SenseStatus, SenseError, SenseExists}

// senses returns the senses that the rule reads for its target.
func (input *conditionInput) senses() (senses []Target) {
	if input.target.Scope == ScopeSense {
		senses = append(senses, input.target)
	}
	for _, ref := range input.rule.refs {
		if sense := (Target{ScopeSense, ref.sense}); ref.sense != "" && !slices.Contains(senses, sense) {
			senses = append(senses, sense)
		}
	}
	return senses
}

// lacksFiles reports whether none of the paths of a sense exists.
func (input *conditionInput) lacksFiles(sense Target) bool {
	return input.storedValue(SenseExists, sense) == Bool(false)
}

// cannotMeasure reports whether a sense's command does not start, or its files cannot be watched.
func (input *conditionInput) cannotMeasure(sense Target) bool {
	return input.storedValue(SenseError, sense).AsString() != "" && !input.storedValue(SenseOK, sense).Known()
}

// diagnoseSenses returns the trouble of a rule whose sense measures nothing. A rule about the host or the sense is not meant
// for a host that lacks the program or the files. A rule about a unit or a copy is meant for every host that has one.
func (input *conditionInput) diagnoseSenses(conditionIsUnknown bool) (state TroubleState, why string) {
	absent := TroubleBlind
	if input.target.Scope == ScopeHost || input.target.Scope == ScopeSense {
		absent = TroubleUnable
	}

	for _, sense := range input.senses() {
		switch watchesFiles := input.storedValue(SenseExists, sense).Known(); {
		case input.cannotMeasure(sense) && watchesFiles:
			return TroubleBlind, "some files are not watched"
		case input.cannotMeasure(sense) && conditionIsUnknown:
			return absent, "a command gives no answer"
		case input.lacksFiles(sense) && conditionIsUnknown:
			return absent, "no file of sense " + sense.Name + " exists"
		}
	}
	return "", ""
}

// describeSenses returns the exit status and the error of each sense that has either, as a suffix for a trouble's text.
func (input *conditionInput) describeSenses() (text string) {
	for _, sense := range input.senses() {
		status, message := input.storedValue(SenseStatus, sense).AsInt(), input.storedValue(SenseError, sense).AsString()
		if status != 0 || message != "" {
			text += "; sense " + sense.Name
		}
		if status != 0 {
			text += fmt.Sprintf(" ended with status %d", status)
		}
		if message != "" {
			text += ": " + message
		}
	}
	return text
}

// senseFacts returns the exit status and the error of the rule's senses, unless a condition reads them anyway.
func (input *conditionInput) senseFacts(now Uptime) (facts []Seen) {
	for _, v := range input.variables {
		if (v.id == SenseStatus && v.value.Known() || v.id == SenseError && v.value.AsString() != "") && !input.isRead(v) {
			facts = append(facts, Seen{v.id, v.target, v.value, now - v.observedAt})
		}
	}
	return facts
}
