package reflexes

// evaluationAgenda is the engine's work queue. It holds the rule instances that must be evaluated now, those that must be
// evaluated later, and those that are ready to act.
type evaluationAgenda struct {
	toEvaluate []*ruleInstance // instances to evaluate before the current call of the engine returns
	heap       deadlineHeap    // instances to evaluate later, ordered by deadline
	toPropose  []*ruleInstance // rule instances that are ready to act; the next Engine.Step returns their actions
	nextStep   Boot            // when the next Step is due; see Engine.Wake
}

// schedule sets the instance's next evaluation to its deadline.
func (a *evaluationAgenda) schedule(now Boot, inst *ruleInstance) {
	a.heap.set(inst, inst.deadline(now))
}

// queueEvaluation queues an instance for evaluation in the current call.
func (a *evaluationAgenda) queueEvaluation(inst *ruleInstance) {
	if !inst.dirty {
		inst.dirty = true
		a.toEvaluate = append(a.toEvaluate, inst)
	}
}

func (a *evaluationAgenda) queueReadersOf(c *varCell) {
	for _, inst := range c.readers {
		a.queueEvaluation(inst)
	}
}

// queueProposal marks a rule instance as ready to act. The next Engine.Step proposes its action to the engine's caller.
func (a *evaluationAgenda) queueProposal(inst *ruleInstance) {
	if !inst.proposalQueued {
		inst.proposalQueued = true
		a.toPropose = append(a.toPropose, inst)
	}
}

// updateNextStep computes when the next Step is due.
func (a *evaluationAgenda) updateNextStep(now Boot) {
	switch {
	case len(a.toPropose) > 0:
		a.nextStep = now // ask for a call of Engine.Step at once, since only that proposes actions
	case len(a.heap) > 0:
		a.nextStep = a.heap[0].wakeAt
	default:
		a.nextStep = never
	}
}

// deadlineHeap is a min-heap of rule instances, ordered by the time of their next evaluation.
type deadlineHeap []*ruleInstance

// set schedules a rule instance for the given deadline, by inserting or moving it. If the deadline is the constant `never`,
// the instance is removed from the heap.
func (h *deadlineHeap) set(inst *ruleInstance, at Boot) {
	inst.wakeAt = at
	i := inst.heapIndex
	switch {
	case at == never && i < 0:
		return
	case at == never:
		last := len(*h) - 1
		h.swap(i, last)
		*h = (*h)[:last]
		inst.heapIndex = -1
		if i < last {
			h.fix(i)
		}
		return
	case i < 0:
		inst.heapIndex = len(*h)
		*h = append(*h, inst)
		i = inst.heapIndex
	}
	h.fix(i)
}

func (h deadlineHeap) swap(i, j int) {
	h[i], h[j] = h[j], h[i]
	h[i].heapIndex, h[j].heapIndex = i, j
}

func (h deadlineHeap) fix(i int) {
	for i > 0 && h[i].wakeAt < h[(i-1)/2].wakeAt {
		h.swap(i, (i-1)/2)
		i = (i - 1) / 2
	}
	for {
		least := i
		for _, c := range [2]int{2*i + 1, 2*i + 2} {
			if c < len(h) && h[c].wakeAt < h[least].wakeAt {
				least = c
			}
		}
		if least == i {
			return
		}
		h.swap(i, least)
		i = least
	}
}
