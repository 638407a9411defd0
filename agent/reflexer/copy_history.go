package reflexer

import (
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/copies"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/reflexes"
	"github.com/ganglion-mesh/ganglion/workload"
)

const (
	// actionWindow is how long after an action a change of the copy is attributed to it.
	actionWindow = 5 * time.Second
	// oomDelay delays an exit by SIGKILL if a rule asks about OOM kills: the kernel counts the
	// kill at once, but signals it a moment later.
	oomDelay = 60 * time.Millisecond
	// oomEnds is how long an OOM-killed process may take to free its memory and exit.
	oomEnds = 5 * time.Second
)

// copyHistory tracks copies between events: their exit counts, and the actions on them.
type copyHistory struct {
	mu       sync.Mutex
	copies   map[string]*copyRecord    // by id
	eventIDs map[reflexes.ActID]string // the ids reserved for the events of running actions
}

type copyRecord struct {
	exits      int64
	generation uint64 // last placed; 0: none was seen
	deploying  bool   // it was placed in this run of the agent, and has not been ready since
	well       bool   // it has been ready in this run of the agent
	act        reflexes.ActID
	op         string        // of the action
	chain      string        // the rules that led to the action, its own last
	eventID    string        // id of the action's event
	until      reflexes.Boot // end of the action's window; 0 while it runs
	last       string        // id of the last exit or unhealthy event
}

// of returns the record of a copy. The caller holds mu.
func (p *copyHistory) of(copy string) *copyRecord {
	c := p.copies[copy]
	if c == nil {
		c = &copyRecord{}
		p.copies[copy] = c
	}
	return c
}

// found records the generations in the stored assignments, whose copies were deployed before
// the agent started.
func (p *copyHistory) found(stored []topology.Assignment) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, a := range stored {
		p.of(workload.CopyID{App: a.Placement.App, N: a.Placement.N}.String()).generation = a.Placement.Generation
	}
}

// deployed records the placed generation, and reports whether it has changed, which means a deploy.
func (p *copyHistory) deployed(copy string, generation uint64) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	c := p.of(copy)
	if c.generation == generation {
		return false
	}
	c.generation, c.deploying, c.well = generation, true, false
	return true
}

// markReady records that a generation of a copy is ready, and reports whether that is the first
// time since the agent started. It may then end a deploy, even one from an earlier run.
func (p *copyHistory) markReady(copy string, generation uint64) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	c := p.of(copy)
	if c.well || c.generation != generation {
		return false
	}
	c.deploying, c.well = false, true
	return true
}

// setEventID reserves the event id of an action that begins.
func (p *copyHistory) setEventID(act reflexes.ActID, eventID string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.eventIDs[act] = eventID
}

// eventID returns the event id reserved for a running action.
func (p *copyHistory) eventID(act reflexes.ActID) string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.eventIDs[act]
}

// takeEventID returns and forgets the event id of a finished action.
func (p *copyHistory) takeEventID(act reflexes.ActID) string {
	p.mu.Lock()
	defer p.mu.Unlock()
	eventID := p.eventIDs[act]
	delete(p.eventIDs, act)
	return eventID
}

// begin notes that an action is done to a copy.
func (p *copyHistory) begin(copy string, act reflexes.ActID, op, chain string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	c := p.of(copy)
	c.act, c.op, c.chain, c.eventID, c.until = act, op, chain, p.eventIDs[act], 0
}

// end notes that an action on a copy has ended.
func (p *copyHistory) end(copy string, act reflexes.ActID, now reflexes.Boot) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if c := p.of(copy); c.act == act {
		c.until = now + actionWindow
	}
}

// attribute returns the action, if any, to which a change of a copy is attributed.
func (p *copyHistory) attribute(copy string, now reflexes.Boot) reflexes.Cause {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.of(copy).attribute(now)
}

func (c *copyRecord) attribute(now reflexes.Boot) reflexes.Cause {
	if c.act != 0 && (c.until == 0 || now < c.until) {
		return reflexes.Cause{Kind: reflexes.CauseAct, Act: c.act}
	}
	return reflexes.Cause{}
}

// behind returns the chain of rules behind a change of a copy, and the event id of the last action.
func (p *copyHistory) behind(copy string, now reflexes.Boot) (chain, eventID string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if c := p.copies[copy]; c != nil && c.attribute(now).Kind == reflexes.CauseAct {
		return c.chain, c.eventID
	}
	return "", ""
}

// exits is how often a copy has ended so far.
func (p *copyHistory) exits(copy string) int64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.of(copy).exits
}

// forget drops the record of a copy.
func (p *copyHistory) forget(copy string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.copies, copy)
}

// note records an event of a copy and its id. For an exit it returns the input for the engine.
func (p *copyHistory) note(e copies.Event, id string, now reflexes.Boot) (exit reflexes.Exit, ended bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	c := p.of(e.Copy.String())
	exit = reflexes.Exit{Copy: e.Copy.String(), Code: -1, At: now}
	switch d := e.Data.(type) {
	case events.AppExited:
		exit.Signal, exit.OOM, exit.Ran = d.Signal, d.OutOfMemory, time.Duration(d.RanMS)*time.Millisecond
		if exit.Unseen = d.Code == nil && d.Signal == ""; d.Code != nil {
			exit.Code = int64(*d.Code)
		}
		if c.op == "signal" { // the action may have caused the exit
			exit.Cause = c.attribute(now)
		}
		c.last = id
	case events.AppStopped:
		switch cause := c.attribute(now); {
		case cause.Kind == reflexes.CauseAct && (c.until == 0 || c.op != "restart"): // the stop of a finished restart is already past
			exit.Cause = cause
		case c.deploying:
			exit.Cause.Kind = reflexes.CauseDeploy
		default:
			exit.Cause.Kind = reflexes.CauseRequested
		}
	case events.AppFenced:
		exit.Cause.Kind = reflexes.CauseRequested
	case events.AppUnhealthy:
		c.last = id
		return exit, false
	default:
		return exit, false
	}
	c.exits++
	exit.Count = c.exits
	return exit, true
}

// cause returns the id of the event that most likely triggered a rule about a copy.
func (p *copyHistory) cause(copy string) string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.of(copy).last
}
