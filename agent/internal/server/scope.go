package server

import (
	"bytes"
	"cmp"
	"encoding/json"
	"net/http"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/admit"
	"github.com/ganglion-mesh/ganglion/internal/eventlog"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
)

// This file authorizes the requests of scoped operators, whose token is limited to some apps.

// filterVisible returns the elements of list that the caller of r may see. app returns an element's app, or the id of a copy
// such as web/2.
func filterVisible[T any](r *http.Request, list []T, app func(T) string) []T {
	rights := rightsOf(r)
	if !rights.Scoped() {
		return list
	}
	return slices.DeleteFunc(slices.Clone(list), func(v T) bool {
		name, _, _ := strings.Cut(app(v), "/")
		return !rights.Covers(name)
	})
}

// checkCoveredByRights returns an error unless the caller's rights cover the named declaration. The name is that of an app,
// or has the form KIND/NAME for other declarations.
func checkCoveredByRights(r *http.Request, verb, name string) error {
	if rightsOf(r).Covers(name) {
		return nil
	}
	return outOfScopeError(r, verb+" "+clip.Text(name))
}

func outOfScopeError(r *http.Request, operation string) error {
	op, _ := operatorOf(r)
	return deniedError(op, operation)
}

func deniedError(op api.Operator, operation string) error {
	return api.Errorf(api.CodeDenied, "%s: operator %s may only %s%s; ask for a token with more rights", operation, op.Name, op.Rights, explainExcludedApp(op))
}

// checkDeclarationAccess rejects an apply or a dry run that would affect anything beyond the caller's own apps. It expects
// the request's declarations in validated form.
func checkDeclarationAccess(r *http.Request, state *state.State, req api.ApplyRequest, intents intent.Intents) error {
	op := reloadOperatorRights(r, state)
	switch {
	case !op.Scoped():
		return nil
	case req.Prune && !mayPrune(op, state, req.Set, unchangedNonAppDeclarations(op, state, req.Set, intents)):
		return deniedError(op, "prune a set")
	case len(req.Lose)+len(req.Drain) > 0:
		return deniedError(op, "plan the loss or drain of hosts")
	}
	return cmp.Or(authorizeApplyRequest(op, state, req, intents),
		authorizeProjectMembership(op, state, req.Set, intents.Apps), authorizePrune(op, state, req, intents))
}

// AuthorizeDeclarations refuses intents that affect more than the apps which an operator's token covers. The intents must have been validated.
func AuthorizeDeclarations(op api.Operator, state *state.State, intents intent.Intents) error {
	return authorizeApplyRequest(op, state, api.ApplyRequest{}, intents)
}

// authorizeApplyRequest rejects declarations that exceed the rights of a token that is limited to some apps. Unlike
// AuthorizeDeclarations, it also considers the project that the request applies to, and the secret values that it carries.
func authorizeApplyRequest(op api.Operator, st *state.State, req api.ApplyRequest, intents intent.Intents) error {
	op = withRightsForNewApps(op, st, intents.Apps)
	if !op.Scoped() {
		return nil
	}

	// A token that is limited to some apps may change only apps. Other declarations, such as backup targets, are accepted
	// only if they are identical to the stored ones.
	same := unchangedNonAppDeclarations(op, st, req.Set, intents)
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
		case op.Covers(app.Name):
		case op.Set != "" && !exists:
			return api.Errorf(api.CodeDenied, "declare app %s: the name of a new app of operator %s must be %s or begin with %[3]s-; rename the app",
				clip.Text(app.Name), op.Name, op.Set)
		default:
			return deniedError(op, "declare app "+clip.Text(app.Name))
		}

		if err := authorizeUnprivilegedApp(op, st, req.Set, app, intents.Apps); err != nil {
			return err
		}
		if name, ok := findNewlyUsedSecret(stored, app, func(name string) bool { return ownsSecret(op, st, name, req.Secrets) }); ok {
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

// checkRollbackAccess refuses a rollback that would give the app a new secret or mount, if the caller's token is limited to
// some apps.
func checkRollbackAccess(r *http.Request, state *state.State, stored state.App, next intent.App) error {
	op, _ := operatorOf(r)
	if name, ok := findNewlyUsedSecret(stored, next, func(name string) bool { return ownsSecret(op, state, name, nil) }); ok && op.Scoped() {
		return outOfScopeError(r, "give app "+next.Name+" the secret "+name)
	}
	if path, ok := findNewlyMountedPath(stored, next); ok && rightsOf(r).Scoped() {
		return outOfScopeError(r, "let app "+next.Name+" mount "+clip.Text(path)+" of the hosts")
	}
	return nil
}

// findNewlyUsedSecret returns a secret that the next version of an app would newly get and that the operator does not own. A
// secret is new if neither the declared nor the stable version uses it. The operator could read such a secret by having the
// app print it.
//
// A secret that holds a TLS certificate and its key never counts as the operator's own, even if the app has a route for that
// domain. The mesh can issue certificates for domains that other apps serve, so the operator could use the key to
// impersonate those apps.
func findNewlyUsedSecret(stored state.App, next intent.App, owns func(string) bool) (name string, ok bool) {
	for name, use := range next.Secrets {
		name = state.StoredSecret(name, use)
		_, declared := state.PinnedSecretVersion(stored.Spec, name)
		if _, stable := state.PinnedSecretVersion(stored.Versions[stored.Stable], name); !declared && !stable && (state.IsInternalSecret(name) || !owns(name)) {
			return name, true
		}
	}
	return "", false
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

func visibleIntents(r *http.Request, intents intent.Intents) intent.Intents {
	if !rightsOf(r).Scoped() {
		return intents
	}
	return intent.Intents{Apps: filterVisible(r, intents.Apps, func(a intent.App) string { return a.Name })}
}

func visibleStatus(r *http.Request, list []topology.AppStatus) []topology.AppStatus {
	return filterVisible(r, list, func(st topology.AppStatus) string { return st.App })
}

func visibleData(r *http.Request, list []topology.AppData) []topology.AppData {
	return filterVisible(r, list, func(d topology.AppData) string { return d.App })
}

func visibleUsage(r *http.Request, u api.HostUsage) api.HostUsage {
	u.Copies = filterVisible(r, u.Copies, func(c api.CopyUsage) string { return c.ID })
	u.Traffic = filterVisible(r, u.Traffic, func(t api.Traffic) string { return t.App })
	return u
}

// filterRuleTroublesByAccess filters a list of troubles with self-healing rules down to the apps that the caller may see.
func filterRuleTroublesByAccess(r *http.Request, list []api.ReflexTrouble) []api.ReflexTrouble {
	return filterVisible(r, list, func(t api.ReflexTrouble) string { return t.App })
}

// visibleFreeze returns a freeze as it applies to the caller's apps; nil if it does not.
func visibleFreeze(r *http.Request, f *api.Frozen) *api.Frozen {
	if f == nil || len(f.Apps) == 0 {
		return f
	}
	visible := *f
	if visible.Apps = filterVisible(r, f.Apps, func(app string) string { return app }); len(visible.Apps) == 0 {
		return nil
	}
	return &visible
}

// visibleArtifacts returns the packages that the caller's apps use.
func visibleArtifacts(r *http.Request, list []api.Artifact) []api.Artifact {
	if !rightsOf(r).Scoped() {
		return list
	}
	out := []api.Artifact{}
	for _, a := range list {
		if a.Apps = filterVisible(r, a.Apps, func(app string) string { return app }); len(a.Apps) > 0 {
			out = append(out, a)
		}
	}
	return out
}

func visiblePreview(r *http.Request, p topology.Preview) topology.Preview {
	p.Rest, p.Data, p.Left = filterPlanOutcomeByAccess(r, p.Rest), visibleData(r, p.Data), visibleData(r, p.Left)
	p.Singletons = filterVisible(r, p.Singletons, func(f topology.Failover) string { return f.App })
	if p.IfRemoved != nil {
		p.IfRemoved = new(filterPlanOutcomeByAccess(r, *p.IfRemoved))
	}
	return p
}

func filterPlanOutcomeByAccess(r *http.Request, outcome topology.Rest) topology.Rest {
	placed, down := func(p topology.Placed) string { return p.Copy.App }, func(d topology.Down) string { return d.Copy.App }
	outcome.Moves = filterVisible(r, outcome.Moves, func(m topology.Move) string { return m.Copy.App })
	outcome.Unplaced = filterVisible(r, outcome.Unplaced, func(u topology.Unplaced) string { return u.Copy.App })
	outcome.Placed, outcome.Ended = filterVisible(r, outcome.Placed, placed), filterVisible(r, outcome.Ended, placed)
	outcome.Down, outcome.Stops = filterVisible(r, outcome.Down, down), filterVisible(r, outcome.Stops, down)
	return outcome
}

// appOfEvent returns the app that an event is about; empty for an event of a host or the mesh.
func appOfEvent(e events.Event) string {
	area, rest, _ := strings.Cut(e.Subject, "/")
	name, _, _ := strings.Cut(rest, "/")
	if area == "app" || area == "rollout" {
		return name
	}
	var data struct{ Kind, App string }
	switch err := json.Unmarshal(e.Data, &data); {
	case err == nil && area == "intent" && data.Kind == intent.ChangeApp:
		return name
	case err == nil && area == "reflex":
		return data.App
	}
	return ""
}

// maySeeEvent reports whether a caller with these rights may see an event.
func maySeeEvent(rights topology.Rights, e events.Event) bool {
	return !rights.Scoped() || rights.Covers(appOfEvent(e))
}

// maySeeEventLine is maySeeEvent for an encoded event.
func maySeeEventLine(rights topology.Rights, line []byte) bool {
	if !rights.Scoped() {
		return true
	}
	e, err := events.Parse(line)
	return err == nil && maySeeEvent(rights, e)
}

// visibleCauses filters the chain of events shown by "ganglion why" down to those that the caller may see. Events about
// hosts stay, because they explain why copies have moved.
func visibleCauses(r *http.Request, chain []events.Event) []events.Event {
	rights := rightsOf(r)
	return slices.DeleteFunc(append([]events.Event{}, chain...), func(e events.Event) bool {
		return !maySeeEvent(rights, e) && !strings.HasPrefix(e.Subject, eventlog.HostSubject(""))
	})
}
