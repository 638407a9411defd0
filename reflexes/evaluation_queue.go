package reflexes

// evaluationQueue is the engine's work queue. It holds the rule instances that must be evaluated now, those that must be
// evaluated later, and those that are ready to act.
type evaluationQueue struct {
	toEvaluate []*ruleInstance // instances to evaluate before the current call of the engine returns
	heap       deadlineHeap    // instances to evaluate later, ordered by deadline
	toPropose  []*ruleInstance // rule instances that are ready to act; the next Engine.Step returns their actions
	wakeAt     Uptime          // when the next Step is due; see Engine.NextWakeTime
}

// schedule sets the instance's next evaluation to its deadline.
func (q *evaluationQueue) schedule(now Uptime, inst *ruleInstance) {
	q.heap.set(inst, inst.nextEvaluationTime(now))
}

// queueEvaluation queues an instance for evaluation in the current call.
func (q *evaluationQueue) queueEvaluation(inst *ruleInstance) {
	if !inst.dirty {
		inst.dirty = true
		q.toEvaluate = append(q.toEvaluate, inst)
	}
}

func (q *evaluationQueue) queueReadersOf(c *variableState) {
	for _, inst := range c.readers {
		q.queueEvaluation(inst)
	}
}

// queueCheckingReadersOf queues the readers that count checks, for which a new sample matters even if its value is the same.
func (q *evaluationQueue) queueCheckingReadersOf(c *variableState) {
	for _, inst := range c.readers {
		if inst.rule.countsChecks() {
			q.queueEvaluation(inst)
		}
	}
}

// markReadyToAct marks a rule instance as ready to act. The next Engine.Step proposes its action to the engine's caller.
func (q *evaluationQueue) markReadyToAct(inst *ruleInstance) {
	if !inst.proposalQueued {
		inst.proposalQueued = true
		q.toPropose = append(q.toPropose, inst)
	}
}

// updateWakeTime computes when the next Step is due.
func (q *evaluationQueue) updateWakeTime(now Uptime) {
	switch {
	case len(q.toPropose) > 0:
		q.wakeAt = now // ask for a call of Engine.Step at once, since only that proposes actions
	case len(q.heap) > 0:
		q.wakeAt = q.heap[0].wakeAt
	default:
		q.wakeAt = never
	}
}

// deadlineHeap is a min-heap of rule instances, ordered by the time of their next evaluation.
type deadlineHeap []*ruleInstance

// set schedules a rule instance for the given deadline, by inserting or moving it. If the deadline is the constant `never`,
// the instance is removed from the heap.
func (h *deadlineHeap) set(inst *ruleInstance, deadline Uptime) {
	inst.wakeAt = deadline
	i := inst.heapIndex
	switch {
	case deadline == never && i < 0:
		return
	case deadline == never:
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
