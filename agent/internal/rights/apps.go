package rights

import (
	"bytes"
	"cmp"
	"encoding/json"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/admit"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
)

// CheckCovers returns an error unless the caller's rights cover the named declaration. The name is that of an app,
// or has the form KIND/NAME for other declarations.
func (c Caller) CheckCovers(verb, name string) error {
	if c.Rights().Covers(name) {
		return nil
	}
	return c.OutOfScope(verb + " " + clip.Text(name))
}

// OutOfScope returns the error for an operation that the caller's token does not allow.
func (c Caller) OutOfScope(operation string) error {
	return deniedError(c.Operator, operation)
}

func deniedError(op api.Operator, operation string) error {
	return api.Errorf(api.CodeDenied, "%s: operator %s may only %s%s; ask for a token with more rights", operation, op.Name, op.Rights, explainExcludedApp(op))
}

// CheckDeclarations rejects an apply or a dry run that would affect anything beyond the caller's own apps. It expects
// the request's declarations in validated form.
func (c Caller) CheckDeclarations(state *state.State, req api.ApplyRequest, intents intent.Intents) error {
	op := c.operatorIn(state)
	switch {
	case !op.Scoped():
		return nil
	case len(req.Lose)+len(req.Drain) > 0:
		return deniedError(op, "plan the loss or drain of hosts")
	}
	if err := authorizeApplyRequest(op, state, req, intents); err != nil {
		return err
	}
	if req.Prune && !mayPrune(op, state, req.Set, unchangedDeclarations(op, state, req, intents)) {
		return deniedError(op, "prune a project")
	}
	return cmp.Or(authorizeProjectMembership(op, state, req.Set, intents.Apps), authorizePrune(op, state, req, intents))
}

// authorizeApplyRequest rejects declarations that exceed the rights of a token that is limited to some apps.
// The intents must have been validated.
func authorizeApplyRequest(op api.Operator, st *state.State, req api.ApplyRequest, intents intent.Intents) error {
	if !op.Scoped() {
		return nil
	}
	names := NamesOf(op, st)
	op = names.withNewApps(req.Set, intents.Apps)

	// A token that is limited to some apps may change only apps. Other declarations, such as backup targets, are accepted
	// only if they are identical to the stored ones.
	same := unchangedDeclarations(op, st, req, intents)
	if req.Shared {
		same = append(same, state.RepeatedSharedDeclarations(st, intents)...)
	}
	for kind, name := range intents.Names() {
		if slices.Contains(same, state.KeyOf(kind, name)) {
			continue
		}
		switch kind {
		case intent.ChangeApp:
		case intent.ChangeReflex, intent.ChangeSense:
			return deniedError(op, "declare a reflex or sense outside of an app")
		case intent.ChangeIngress:
			return deniedError(op, "declare the ingress")
		default:
			return deniedError(op, "declare a "+strings.ReplaceAll(kind, "_", " ")+" or change one ("+clip.Text(name)+")")
		}
	}

	for _, app := range intents.Apps {
		stored, exists := st.App(app.Name)
		switch {
		case slices.Contains(same, app.Name):
			continue
		case op.Covers(app.Name):
		case op.Holds(app.Name):
			return deniedError(op, "change app "+app.Name)
		case !exists && op.CoversProject(cmp.Or(op.Set, req.Set)):
			return names.newAppError(cmp.Or(op.Set, req.Set), app.Name)
		default:
			return deniedError(op, "declare app "+clip.Text(app.Name))
		}

		if err := authorizeUnprivilegedApp(op, st, req.Set, app, intents.Apps); err != nil {
			return err
		}
		if name, ok := findNewlyUsedSecret(stored, app, func(name string) bool { return names.mayUseSecret(req.Set, name, req.Secrets) }); ok {
			return deniedError(op, "give app "+app.Name+" the secret "+name)
		}
		if path, ok := findNewlyMountedPath(stored, app); ok {
			return deniedError(op, "let app "+app.Name+" mount "+clip.Text(path)+" of the hosts")
		}

		for _, other := range app.Place.Avoid { // place.avoid restricts the placement of the other app too
			if !op.Covers(other) && !slices.Contains(stored.Spec.Place.Avoid, other) {
				return deniedError(op, "keep app "+other+" away from app "+app.Name+" (place.avoid)")
			}
		}
		for name, n := range app.Networks { // an external network would give access to the apps of other projects
			if n.External && !stored.Spec.Networks[name].External {
				return deniedError(op, "add app "+app.Name+" to the external network "+name)
			}
		}

		if err := authorizeRoutes(op, st, app); err != nil {
			return err
		}
		if err := checkGroupAccess(op, st, app); err != nil {
			return err
		}
		if err := authorizeBackup(op, stored, app); err != nil {
			return err
		}
		for _, reflex := range app.Reflexes {
			if !state.RuleAffectsOnlyApp(reflex, app.Name) && !hasReflex(stored.Spec, reflex) {
				return deniedError(op, "declare reflex "+admit.RuleName(reflex.Name, app.Name)+", which reaches beyond its app")
			}
		}
	}
	return nil
}

// CheckRollback keeps a rollback of an app to the version target from bypassing the limits of the caller's token.
func (c Caller) CheckRollback(st *state.State, stored state.App, target intent.App) error {
	return cmp.Or(c.CheckCovers("roll back", stored.Spec.Name), c.checkRollbackSecretsAndMounts(st, stored, target), c.checkRollbackTarget(st, stored, target))
}

// checkRollbackSecretsAndMounts refuses a rollback that would give the app a new secret or mount, if the caller's token is limited to
// some apps.
func (c Caller) checkRollbackSecretsAndMounts(state *state.State, stored state.App, next intent.App) error {
	if !c.Rights().Scoped() {
		return nil
	}
	names := NamesOf(c.Operator, state)
	if name, ok := findNewlyUsedSecret(stored, next, func(name string) bool { return names.mayUseSecret("", name, nil) }); ok {
		return c.OutOfScope("give app " + next.Name + " the secret " + name)
	}
	if path, ok := findNewlyMountedPath(stored, next); ok {
		return c.OutOfScope("let app " + next.Name + " mount " + clip.Text(path) + " of the hosts")
	}
	return nil
}

// hasReflex reports whether an app has exactly this reflex. It compares the encoded forms, so
// that nil equals empty.
func hasReflex(app intent.App, reflex intent.Reflex) bool {
	want, err := json.Marshal(reflex)
	return err == nil && slices.ContainsFunc(app.Reflexes, func(stored intent.Reflex) bool {
		got, err := json.Marshal(stored)
		return err == nil && bytes.Equal(got, want)
	})
}
