package copies

import (
	"fmt"
	"syscall"
	"time"

	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// Event is something that happened to a copy of this host.
type Event struct {
	Type  string // a workload.CopyEventKind
	Copy  workload.CopyID
	Cause string // id of the event that caused this one; empty if there is none
	Data  events.Payload

	Generation uint64 // generation of the instance that the event is about
	Version    string // app version of the instance that the event is about
}

// eventPayload converts a state change that the supervisor has reported, such as a start or an exit, to the payload of a
// public event.
func (r *runner) eventPayload(n workload.CopyEvent) events.Payload {
	inst := n.Instance
	switch n.Kind {
	case workload.NoteStarted:
		return events.AppStarted{Pid: inst.Pid, Version: inst.Spec.Version, Start: inst.Start, Ports: r.heldPorts}
	case workload.NoteReady:
		return events.AppReady{Version: inst.Spec.Version, AfterMS: n.After.Milliseconds()}
	case workload.NoteUnhealthy:
		return events.AppUnhealthy{Check: n.Check, Failures: n.Count, Error: n.Why}
	case workload.NoteSelected:
		return events.AppSelected{Port: n.Port}
	case workload.NoteDeselected:
		return events.AppDeselected{Port: n.Port, Error: n.Why}
	case workload.NoteDiverted:
		return events.AppDiverted{Cause: events.DivertedForCheck, Reason: n.Why}
	case workload.NoteUndiverted:
		return events.AppUndiverted{}
	case workload.NoteFenced:
		return fencedEvent(inst, n.Exit)
	case workload.NoteExited:
		return exitedEvent(inst.Pid, n.Exit)
	case workload.NoteRestarted:
		return events.AppRestarted{Pid: inst.Pid, AfterUS: n.After.Microseconds(), By: n.By, Start: inst.Start}
	case workload.NoteReloaded:
		d := events.AppReloaded{Pid: inst.Pid, Version: inst.Spec.Version}
		if n.Signalled {
			d.Signal = "SIGHUP"
		}
		return d
	case workload.NoteStopped:
		return events.AppStopped{
			Reason: n.Why, Killed: n.Exit.Signal == syscall.SIGKILL, TookMS: r.stopDuration.Milliseconds(), OnRequest: r.assignment.stoppedOnRequest,
		}
	}
	return events.AppNeedsHuman{Reason: n.Why, Restarts: n.Count}
}

func fencedEvent(inst workload.Instance, e workload.Exit) events.AppFenced {
	how := "while no agent watched"
	if e.Known {
		how = fmt.Sprintf("ended by %s after %s", workload.SignalName(e.Signal), e.Ran.Round(time.Millisecond))
	}
	d := events.AppFenced{Reason: "its lease was not renewed in time, or this host stood still (" + how + ")"}
	if l := inst.Spec.Lease; l != nil {
		d.Token = l.Token
	}
	return d
}

func exitedEvent(pid int, e workload.Exit) events.AppExited {
	d := events.AppExited{Pid: pid, RanMS: e.Ran.Milliseconds(), Reason: e.OOM.String(), OutOfMemory: e.OOM.Killed, MemoryLimit: e.OOM.Limit}
	switch {
	case !e.Known:
	case e.Signal != 0:
		d.Signal = workload.SignalName(e.Signal)
	default:
		d.Code = &e.Code
	}
	return d
}

// emitSupervisorEvent records the event for a note, which is the supervisor's report of something that happened to the copy.
func (r *runner) emitSupervisorEvent(n workload.CopyEvent) {
	if n.Kind == workload.NoteNeedsHuman { // no immediate restart follows, so reading the copy's output delays nothing
		n.Why = workload.WithOutputLine(n.Why, r.history.lastOutput(r.sup.Status()), n.WhyIsExit)
	}
	r.outbox.recordEvent(n, r.eventPayload(n))
}

// eventOutbox records the events of one copy at once, but delays waking their subscribers until flush.
type eventOutbox struct {
	id      workload.CopyID
	emit    func(Event) (id string, announce func())
	last    map[workload.CopyEventKind]string // id of the last event of each kind
	pending []func()                          // functions that wake the subscribers of the events recorded since the last flush
}

func (o *eventOutbox) recordEvent(stateChange workload.CopyEvent, payload events.Payload) {
	id, announce := o.emit(Event{
		Type: string(stateChange.Kind), Copy: o.id, Cause: o.last[stateChange.Cause], Data: payload,
		Generation: stateChange.Instance.Spec.Generation, Version: stateChange.Instance.Spec.Version,
	})
	o.last[stateChange.Kind] = id
	o.pending = append(o.pending, announce)
}

// flush wakes the subscribers of the recorded events. The runner puts it off until a restart is done, because
// the subscribers would compete with the starting copy for the processor.
func (o *eventOutbox) flush() {
	for _, announce := range o.pending {
		announce()
	}
	o.pending = o.pending[:0]
}
