package reflexer

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"regexp"
	"sync"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/eventlog"
	"github.com/ganglion-mesh/ganglion/internal/eventlog/subjects"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/workload/hook"
	"github.com/ganglion-mesh/ganglion/internal/workload/systemd"
	"github.com/ganglion-mesh/ganglion/reflexes"
	"github.com/ganglion-mesh/ganglion/reflexes/senses"
)

// senseOutputLimit is how many bytes are kept of a sense's command: from the start of its output, and from the end of its stderr.
const senseOutputLimit = 4 << 10

// userDefinedSenses runs the senses that users declare in "sense" blocks. Such a sense runs a command, watches files or
// subscribes to events.
type userDefinedSenses struct {
	self     *mesh.Self
	consents consents
	host     hostAccess
	log      *slog.Logger

	runner         *senses.UserSenses
	listener       *eventlog.Listener
	declaredSenses map[string]loadedSense // keyed by name; only the goroutine that calls load uses it

	mu          sync.Mutex
	eventSenses map[string]*senses.Events // the senses that subscribe to events, by name

}

// loadedSense pairs a user-defined sense with the declaration that it was built from.
type loadedSense struct {
	text   string                   // the declaration, as JSON
	byRule bool                     // a rule with local_repair reads it
	sense  senses.SingleTargetSense // nil: this host cannot run it
}

// load replaces the user-defined senses with those in the assignments. Only Runtime.Run calls it.
func (u *userDefinedSenses) load(assignments state.HostAssignments) {
	next := map[string]loadedSense{}
	var list []senses.SingleTargetSense
	same := len(u.declaredSenses) == len(assignments.Senses)

	for _, spec := range assignments.Senses {
		text, _ := json.Marshal(spec) // cannot fail, because spec was decoded from JSON
		one, known := u.declaredSenses[spec.Name]
		byRule := spec.NeedsConsent() && isReadByRepair(assignments, spec.Name)
		if !known || one.text != string(text) || one.byRule != byRule {
			same = false
			one = loadedSense{text: string(text), byRule: byRule}
			var err error
			if one.sense, err = u.newSense(spec, u.consents.checkAnyCommand(byRule)); err != nil {
				u.log.Warn("a sense is off on this host: its variables are unknown", "sense", spec.Name, "error", err)
				one.sense = nil
			}
		}
		next[spec.Name] = one
		if one.sense != nil {
			list = append(list, one.sense)
		}
	}

	u.declaredSenses = next
	u.pruneEventSenses(next)
	if !same {
		u.runner.Set(list)
	}
}

// newSense builds a file, event or command sense from a user's declaration. If refusal is not nil, a command is not run
// and no line is read, and the sense reports the refusal as its error.
func (u *userDefinedSenses) newSense(s intent.Sense, refusal error) (senses.SingleTargetSense, error) {
	now := func() reflexes.Uptime { return u.self.Uptime() }
	if len(s.Files) > 0 {
		return u.newFileSense(s, refusal)
	}
	if len(s.Events) > 0 {
		return u.newEventSense(s)
	}

	c, err := senses.NewCommand(senses.CommandConfig{
		Target: s.Name, Interval: s.Every.Std(), Now: now,
		Execute: func(ctx context.Context) senses.CommandResult {
			if refusal != nil {
				return senses.CommandResult{Cause: refusal.Error()}
			}
			if s.Unit != "" {
				return runWhileActive(ctx, s.Unit, func() senses.CommandResult { return u.runCommand(ctx, s) })
			}
			return u.runCommand(ctx, s)
		},
	})
	if err != nil {
		return nil, err
	}
	return c, nil
}

// newFileSense builds a sense that counts the changes of files, or their matching lines.
func (u *userDefinedSenses) newFileSense(s intent.Sense, refusal error) (_ senses.SingleTargetSense, err error) {
	cfg := senses.FilesConfig{Target: s.Name, Paths: s.Files, Tree: s.Tree, Root: u.host.root, Now: u.self.Uptime, Logger: u.log}
	if s.Match != "" {
		if cfg.Match, err = regexp.Compile(s.Match); err != nil {
			return nil, err
		}
		if refusal != nil {
			cfg.Refusal = fmt.Errorf("match needs the consent of a command: %w", refusal)
		}
	}
	return senses.NewFiles(cfg)
}

// runCommand runs the command of a sense once.
func (u *userDefinedSenses) runCommand(ctx context.Context, s intent.Sense) senses.CommandResult {
	r := u.host.runSenseCommand(ctx, hook.Command{
		Argv: s.Argv(), User: s.User, Timeout: s.Timeout.Std(), Output: senseOutputLimit, KeepStart: true,
		Env: []string{"GANGLION_HOST=" + u.self.Name, "GANGLION_SENSE=" + s.Name},
	})
	return senses.CommandResult{Exited: r.Exited, TimedOut: r.TimedOut, Status: r.Status, Cause: r.Cause, Stdout: r.Output, Stderr: r.Stderr}
}

// runWhileActive runs a sense's command only if a systemd unit is active. It drops the result if the unit has stopped or
// restarted meanwhile, because the result is then about a process that is gone.
func runWhileActive(ctx context.Context, unit string, run func() senses.CommandResult) (result senses.CommandResult) {
	before, err := systemd.ActiveInvocation(ctx, unit)
	after := before
	if before != "" {
		result = run()
		after, err = systemd.ActiveInvocation(ctx, unit)
	}
	switch {
	case err != nil:
		return senses.CommandResult{Cause: err.Error()}
	case after != before:
		return senses.CommandResult{}
	}
	return result
}

// newEventSense builds a sense that subscribes to events on NATS.
func (u *userDefinedSenses) newEventSense(s intent.Sense) (*senses.Events, error) {
	filters := make([]subjects.Filter, len(s.Events))
	for i, p := range s.Events {
		var err error
		if filters[i], err = subjects.CompileFilter(p); err != nil {
			return nil, err // the pattern may name events that only a later release knows
		}
	}

	sense, err := senses.NewEvents(senses.EventsConfig{
		Target: s.Name, Now: func() reflexes.Uptime { return u.self.Uptime() },
		Listen: func(ctx context.Context, ready func(), heard func(senses.Message)) error {
			return u.listener.Listen(ctx, filters, ready, func(h eventlog.Heard) {
				heard(senses.Message{ID: h.Event.ID, Subject: h.Subject, Chain: h.Event.Chain, Age: h.Age})
			})
		},
	})
	if err != nil {
		return nil, err
	}

	u.mu.Lock()
	defer u.mu.Unlock()
	u.eventSenses[s.Name] = sense
	return sense, nil
}

// pruneEventSenses forgets the event senses whose declaration has been removed or replaced.
func (u *userDefinedSenses) pruneEventSenses(declared map[string]loadedSense) {
	u.mu.Lock()
	defer u.mu.Unlock()
	for name, s := range u.eventSenses {
		if declared[name].sense != senses.SingleTargetSense(s) {
			delete(u.eventSenses, name)
		}
	}
}

// lastEventID returns the ID of the last event that the named event sense received at or before the given time. A time of 0
// means now.
func (u *userDefinedSenses) lastEventID(name string, at reflexes.Uptime) string {
	u.mu.Lock()
	defer u.mu.Unlock()
	if s := u.eventSenses[name]; s != nil {
		return s.LastEventIDAsOf(at)
	}
	return ""
}
