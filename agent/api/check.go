package api

import (
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/intent/cron"
	"github.com/ganglion-mesh/ganglion/intent/expr"
)

// CheckIntents validates intents and returns them with all defaults filled in.
func CheckIntents(in intent.Intents) (intent.Intents, error) {
	if err := CheckDeclared(in); err != nil {
		return in, err
	}
	if p := in.LocalArtifacts(); len(p) > 0 {
		return in, Errorf(CodeInvalid, "%s", p[0].String())
	}
	return in.Normalize(), nil
}

// CheckDeclared validates intents like CheckIntents, but accepts packages and images that are not pushed yet.
func CheckDeclared(in intent.Intents) error {
	if err := in.Validate(); err != nil {
		return Errorf(CodeInvalid, "%v", err)
	}
	for _, e := range in.Expressions() {
		if err := expr.Check(e.Source, e.Placement); err != nil {
			return Errorf(CodeInvalid, "%s: %v", e.Path, err)
		}
	}

	for _, a := range in.Apps {
		if a.Schedule == "" {
			continue
		}
		if _, err := cron.Parse(a.Schedule); err != nil {
			return Errorf(CodeInvalid, "app.%s.schedule: %v", a.Name, err)
		}
	}

	if err := checkTargetSchedules(in); err != nil {
		return err
	}
	if err := validateReflexRules(in); err != nil {
		return err
	}

	for _, s := range in.Senses {
		for i, p := range s.Events {
			if _, err := events.CompileFilter(p); err != nil {
				return Errorf(CodeInvalid, "sense.%s.events[%d]: %v", s.Name, i, err)
			}
		}
	}
	return nil
}

// checkTargetSchedules refuses a schedule of a backup target that is never due.
func checkTargetSchedules(declarations intent.Intents) error {
	for _, t := range (intent.Intents{BackupTargets: declarations.BackupTargets}).Normalize().BackupTargets {
		if _, err := cron.Parse(t.Check); err != nil {
			return Errorf(CodeInvalid, "backup_target.%s.check: %v", t.Name, err)
		}
		if t.Mesh == nil {
			continue
		}
		if _, err := cron.Parse(t.Mesh.Schedule); err != nil {
			return Errorf(CodeInvalid, "backup_target.%s.mesh.schedule: %v", t.Name, err)
		}
	}
	return nil
}

// WhatIf returns the hypothetical changes that a plan request asks to preview. The intents must come from CheckIntents.
func (r ApplyRequest) WhatIf(in intent.Intents, voters []string) (topology.WhatIf, error) {
	what := topology.WhatIf{Lose: r.Lose, Drain: r.Drain, Voters: voters}
	if in.Empty() && !r.Prune {
		return what, nil
	}
	far, err := Far(in)
	what.Put = &topology.PutIntents{Intents: in, Set: r.Set, Prune: r.Prune, Keep: r.Keep, Far: far}
	return what, err
}
