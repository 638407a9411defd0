package admit

import (
	"cmp"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/eventlog/subjects"
	"github.com/ganglion-mesh/ganglion/internal/spec/cron"
	"github.com/ganglion-mesh/ganglion/internal/spec/expr"
	"github.com/ganglion-mesh/ganglion/internal/spec/naming"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// CheckIntents validates intents and returns them with all defaults filled in.
func CheckIntents(in intent.Intents) (intent.Intents, error) {
	if err := CheckDeclared(in); err != nil {
		return in, err
	}
	if err := checkPushed(in); err != nil {
		return in, err
	}
	return in.Normalize(), nil
}

// CheckIntentsIn is CheckIntents for an apply to a mesh, whose apps decide about omitted networks.
func CheckIntentsIn(st *state.State, in intent.Intents) (intent.Intents, error) {
	in, err := in.WithNetworks(st.SpecOf)
	if err != nil {
		return in, api.Invalid(err)
	}
	return CheckIntents(in)
}

// CheckStored validates the apps and host blocks of a whole mesh. It takes each by itself, because many applies have declared
// them: they may exceed the limits of one apply, and an app may refer to a port that another app has lost since.
func CheckStored(apps []intent.App, hosts []intent.Host) error {
	all := intent.Intents{Apps: apps, Hosts: hosts}.WithoutDefaults() // the defaults do not count towards the size of an app
	for i := range all.Apps {
		if err := (intent.Intents{Apps: all.Apps[i : i+1]}).Validate(); err != nil {
			return api.Errorf(api.CodeInvalid, "%v", err)
		}
	}
	for i := range all.Hosts {
		if err := (intent.Intents{Hosts: all.Hosts[i : i+1]}).Validate(); err != nil {
			return api.Errorf(api.CodeInvalid, "%v", err)
		}
	}
	return cmp.Or(checkCompiles(all), checkPushed(intent.Intents{Apps: apps})) // all lacks the layers of images
}

func checkPushed(in intent.Intents) error {
	if p := in.LocalArtifacts(); len(p) > 0 {
		return api.Errorf(api.CodeInvalid, "%s", p[0].String())
	}
	return nil
}

// CheckDeclared validates intents like CheckIntents, but accepts packages and images that are not pushed yet.
func CheckDeclared(in intent.Intents) error {
	if err := in.Validate(); err != nil {
		return api.Errorf(api.CodeInvalid, "%v", err)
	}
	if ref, found := naming.FirstQualified(in); found {
		return api.Errorf(api.CodeInvalid, "%s: only ganglion apply and Client.Load resolve %s; write the name that the %s has in the mesh",
			ref.Path, syntax.Quote(ref.Name), ref.Kind)
	}
	return checkCompiles(in)
}

// checkCompiles checks the expressions, schedules, rules and event filters of valid intents.
func checkCompiles(in intent.Intents) error {
	for _, e := range in.Expressions() {
		if err := expr.Check(e.Source, e.Placement); err != nil {
			return api.Errorf(api.CodeInvalid, "%s: %v", e.Path, err)
		}
	}

	for _, a := range in.Apps {
		if a.Schedule == "" {
			continue
		}
		if _, err := cron.Parse(a.Schedule); err != nil {
			return api.Errorf(api.CodeInvalid, "app.%s.schedule: %v", a.Name, err)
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
			if _, err := subjects.CompileFilter(p); err != nil {
				return api.Errorf(api.CodeInvalid, "sense.%s.events[%d]: %v", s.Name, i, err)
			}
		}
	}
	return nil
}

// checkTargetSchedules refuses a schedule of a backup target that is never due.
func checkTargetSchedules(declarations intent.Intents) error {
	for _, t := range (intent.Intents{BackupTargets: declarations.BackupTargets}).Normalize().BackupTargets {
		if _, err := cron.Parse(t.Check); err != nil {
			return api.Errorf(api.CodeInvalid, "backup_target.%s.check: %v", t.Name, err)
		}
		if t.Mesh == nil {
			continue
		}
		if _, err := cron.Parse(t.Mesh.Schedule); err != nil {
			return api.Errorf(api.CodeInvalid, "backup_target.%s.mesh.schedule: %v", t.Name, err)
		}
	}
	return nil
}

// WhatIfOf returns the hypothetical changes that a plan request asks to preview. The intents must come from CheckIntents.
func WhatIfOf(r api.ApplyRequest, in intent.Intents, voters []string) (state.WhatIf, error) {
	what := state.WhatIf{Lose: r.Lose, Drain: r.Drain, Voters: voters}
	if in.Empty() && !r.Prune {
		return what, nil
	}
	far, err := Far(in)
	what.Put = &state.PutIntents{Intents: in, Set: r.Set, Prune: r.Prune, Keep: r.Keep, Far: far, Shared: r.Shared}
	return what, err
}
