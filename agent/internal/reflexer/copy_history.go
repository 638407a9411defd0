package reflexer

import (
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/internal/copies"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

const (
	// actionWindow is how long after an action a change of the copy is attributed to it.
	actionWindow = 5 * time.Second
	// oomDelay is how long an exit by SIGKILL is held back from the engine if a rule checks for OOM kills. The kernel counts
	// such a kill at once, but sends its notification a moment later.
	oomDelay = 60 * time.Millisecond
	// oomExitWindow is how long an OOM-killed process may take to free its memory and exit.
	oomExitWindow = 5 * time.Second
)

// copyHistory remembers for each local copy how often it has exited and which reflex last acted on it, so that later changes
// can be attributed to that action.
type copyHistory struct {
	mu       sync.Mutex
	copies   map[string]*copyRecord       // keyed by copy ID
	eventIDs map[reflexes.ActionID]string // the ids reserved for the events of running actions
}

type copyRecord struct {
	exits       int64
	generation  uint64 // the copy's latest placement generation; 0 if none has been seen
	deploying   bool   // the generation was placed since the agent started, and has not been ready yet
	wasReady    bool   // the generation has been ready since the agent started
	actionID    reflexes.ActionID
	op          string          // operation of the last action on the copy, such as "restart"
	chain       string          // the chain of rules that led to the action, ending with the rule that acted
	eventID     string          // id of the action's event
	until       reflexes.Uptime // changes until this time are attributed to the action; 0 while the action runs
	lastEventID string          // id of the last exit or unhealthy event
}

// recordOf returns the record of a copy, and creates it if necessary. The caller holds mu.
func (h *copyHistory) recordOf(copy string) *copyRecord {
	c := h.copies[copy]
	if c == nil {
		c = &copyRecord{}
		h.copies[copy] = c
	}
	return c
}

// loadStoredGenerations records the generations in the stored assignments, so that copies from before the agent's start do not
// count as deploys.
func (h *copyHistory) loadStoredGenerations(stored []state.Assignment) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, a := range stored {
		h.recordOf(workload.CopyID{App: a.Placement.App, N: a.Placement.N}.String()).generation = a.Placement.Generation
	}
}

// noteGeneration records the placed generation of a copy. It reports whether the generation has changed, which means a
// deploy.
func (h *copyHistory) noteGeneration(copy string, generation uint64) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	c := h.recordOf(copy)
	if c.generation == generation {
		return false
	}
	c.generation, c.deploying, c.wasReady = generation, true, false
	return true
}

// markFirstReady records that a copy is ready. It returns true the first time that this agent process sees the given
// generation ready. The caller then re-enables the rules for the copy, which are suppressed during a deploy.
func (h *copyHistory) markFirstReady(copy string, generation uint64) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	c := h.recordOf(copy)
	if c.wasReady || c.generation != generation {
		return false
	}
	c.deploying, c.wasReady = false, true
	return true
}

// setEventID reserves the event id of an action that begins.
func (h *copyHistory) setEventID(act reflexes.ActionID, eventID string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.eventIDs[act] = eventID
}

// eventID returns the event id reserved for a running action.
func (h *copyHistory) eventID(act reflexes.ActionID) string {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.eventIDs[act]
}

// takeEventID returns and forgets the event id of a finished action.
func (h *copyHistory) takeEventID(act reflexes.ActionID) string {
	h.mu.Lock()
	defer h.mu.Unlock()
	eventID := h.eventIDs[act]
	delete(h.eventIDs, act)
	return eventID
}

// beginAction records that an action on a copy starts, so that changes of the copy are attributed to it.
func (h *copyHistory) beginAction(copy string, actionID reflexes.ActionID, operation, triggeringRules string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	c := h.recordOf(copy)
	c.actionID, c.op, c.chain, c.eventID, c.until = actionID, operation, triggeringRules, h.eventIDs[actionID], 0
}

// endAction records that an action on a copy has ended. Changes are still attributed to the action for actionWindow.
func (h *copyHistory) endAction(copy string, actionID reflexes.ActionID, now reflexes.Uptime) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if c := h.recordOf(copy); c.actionID == actionID {
		c.until = now + actionWindow
	}
}

// causeOfChange returns the action, if any, to which a change of a copy is attributed.
func (h *copyHistory) causeOfChange(copy string, now reflexes.Uptime) reflexes.Cause {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.recordOf(copy).causeOfChangeAt(now)
}

func (c *copyRecord) causeOfChangeAt(now reflexes.Uptime) reflexes.Cause {
	if c.actionID != 0 && (c.until == 0 || now < c.until) {
		return reflexes.Cause{Kind: reflexes.CauseAct, Act: c.actionID}
	}
	return reflexes.Cause{}
}

// recentAction looks for an automatic action on the copy that is running or has only just ended. It returns the names of the
// rules that led to that action, and the ID of its event. Both are empty if there is none.
func (h *copyHistory) recentAction(copy string, now reflexes.Uptime) (triggeringRules, eventID string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if c := h.copies[copy]; c != nil && c.causeOfChangeAt(now).Kind == reflexes.CauseAct {
		return c.chain, c.eventID
	}
	return "", ""
}

// exitCount returns how often a copy has exited so far.
func (h *copyHistory) exitCount(copy string) int64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.recordOf(copy).exits
}

// forget drops the record of a copy.
func (h *copyHistory) forget(copy string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	delete(h.copies, copy)
}

// exitedCopies returns the IDs of the copies that have a record of an exit.
func (h *copyHistory) exitedCopies() (ids []string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for id, c := range h.copies {
		if c.exits > 0 {
			ids = append(ids, id)
		}
	}
	return ids
}

// recordEvent records an event of a copy with its id. If the event is an exit, it returns the engine's input for it and
// true.
func (h *copyHistory) recordEvent(e copies.Event, id string, now reflexes.Uptime) (exit reflexes.Exit, ended bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	c := h.recordOf(e.Copy.String())
	exit = reflexes.Exit{Copy: e.Copy.String(), Code: -1, At: now}

	switch d := e.Data.(type) {
	case events.AppExited:
		exit.Signal, exit.OOM, exit.Ran = d.Signal, d.OutOfMemory, time.Duration(d.RanMS)*time.Millisecond
		if exit.Unseen = d.Code == nil && d.Signal == ""; d.Code != nil {
			exit.Code = int64(*d.Code)
		}
		if c.op == "signal" { // the action may have caused the exit
			exit.Cause = c.causeOfChangeAt(now)
		}
		c.lastEventID = id
	case events.AppStopped:
		switch cause := c.causeOfChangeAt(now); {
		case cause.Kind == reflexes.CauseAct && (c.until == 0 || c.op != "restart"): // a restart that has finished cannot be the cause of a later stop
			exit.Cause = cause
		case c.deploying:
			exit.Cause.Kind = reflexes.CauseDeploy
		default:
			exit.Cause.Kind = reflexes.CauseRequested
		}
	case events.AppFenced:
		exit.Cause.Kind = reflexes.CauseRequested
	case events.AppUnhealthy:
		c.lastEventID = id
		return exit, false
	default:
		return exit, false
	}

	c.exits++
	exit.Count = c.exits
	return exit, true
}

// triggerEventID returns the id of a copy's last exit or unhealthy event, which most likely triggered a rule about the copy.
func (h *copyHistory) triggerEventID(copy string) string {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.recordOf(copy).lastEventID
}
