package server

import (
	"bytes"
	"cmp"
	"encoding/json"
	"net/http"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/clip"
)

// This file keeps operators whose rights name apps to those apps.

// visible returns the elements of list that the caller of r may see. app returns the app of an
// element, or a copy of it as in web/2.
func visible[T any](r *http.Request, list []T, app func(T) string) []T {
	has := rightsOf(r)
	if !has.Scoped() {
		return list
	}
	return slices.DeleteFunc(slices.Clone(list), func(v T) bool {
		name, _, _ := strings.Cut(app(v), "/")
		return !has.Covers(name)
	})
}

// checkCovered refuses an app, reflex/NAME or sense/NAME that the caller's rights do not cover.
func checkCovered(r *http.Request, verb, name string) error {
	if rightsOf(r).Covers(name) {
		return nil
	}
	return outOfScope(r, verb+" "+clip.Text(name))
}

func outOfScope(r *http.Request, what string) error {
	op, _ := operatorOf(r)
	return denied(op, what)
}

func denied(op api.Operator, what string) error {
	return api.Errorf(api.CodeDenied, "%s: operator %s may only %s%s; ask for a token with more rights", what, op.Name, op.Rights, withheld(op))
}

// checkDeclaration refuses an apply or a plan that reaches beyond the caller's apps. in holds
// the checked intents of req.
func checkDeclaration(r *http.Request, state *topology.State, req api.ApplyRequest, in intent.Intents) error {
	op := operatorAt(r, state)
	switch {
	case !op.Scoped():
		return nil
	case req.Prune && !mayPrune(op, state, req.Set, repeated(op, state, req.Set, in)):
		return denied(op, "prune a set")
	case len(req.Lose)+len(req.Drain) > 0:
		return denied(op, "plan the loss or drain of hosts")
	}
	return cmp.Or(permit(op, state, req, in), permitSet(op, state, req.Set, in.Apps), permitPrune(op, state, req, in))
}

// Permit refuses checked intents that reach beyond an operator's apps.
func Permit(op api.Operator, state *topology.State, in intent.Intents) error {
	return permit(op, state, api.ApplyRequest{}, in)
}

// permit is Permit for the intents of a request.
func permit(op api.Operator, state *topology.State, req api.ApplyRequest, in intent.Intents) error {
	op = withNewApps(op, state, in.Apps)
	if !op.Scoped() {
		return nil
	}
	same := repeated(op, state, req.Set, in)
	for kind, name := range in.Names() {
		if slices.Contains(same, topology.KeyOf(kind, name)) {
			continue
		}
		switch kind {
		case intent.ChangeApp:
		case intent.ChangeReflex, intent.ChangeSense:
			return denied(op, "declare a reflex or sense outside of an app")
		case intent.ChangeIngress:
			return denied(op, "declare the ingress")
		default:
			return denied(op, "declare a "+strings.ReplaceAll(kind, "_", " ")+" or change one ("+clip.Text(name)+")")
		}
	}
	for _, app := range in.Apps {
		stored, exists := state.App(app.Name)
		switch {
		case op.Covers(app.Name):
		case op.Set != "" && !exists:
			return api.Errorf(api.CodeDenied, "declare app %s: the name of a new app of operator %s must be %s or begin with %[3]s-; rename the app", clip.Text(app.Name), op.Name, op.Set)
		default:
			return denied(op, "declare app "+clip.Text(app.Name))
		}
		if err := permitConfined(op, state, req.Set, app, in.Apps); err != nil {
			return err
		}
		if name, ok := newSecret(stored, app, func(name string) bool { return ownsSecret(op, state, name, req.Secrets) }); ok {
			return denied(op, "give app "+app.Name+" the secret "+name)
		}
		if path, ok := newMount(stored, app); ok {
			return denied(op, "let app "+app.Name+" mount "+clip.Text(path)+" of the hosts")
		}
		for _, other := range app.Place.Avoid { // the rule binds the other app too
			if !op.Covers(other) && !slices.Contains(stored.Spec.Place.Avoid, other) {
				return denied(op, "keep app "+other+" away from app "+app.Name+" (place.avoid)")
			}
		}
		for name, n := range app.Networks { // apps of any set may be in it
			if n.External && !stored.Spec.Networks[name].External {
				return denied(op, "add app "+app.Name+" to the external network "+name)
			}
		}
		if err := permitRoutes(op, state, app); err != nil {
			return err
		}
		if err := permitGroup(op, state, app); err != nil {
			return err
		}
		if err := permitBackup(op, stored, app); err != nil {
			return err
		}
		for _, reflex := range app.Reflexes {
			if !topology.StaysInApp(reflex, app.Name) && !hasReflex(stored.Spec, reflex) {
				return denied(op, "declare reflex "+api.RuleName(reflex.Name, app.Name)+", which reaches beyond its app")
			}
		}
	}
	return nil
}

// checkSecretsOf refuses a version with a newSecret or a newMount to an operator of named apps.
func checkSecretsOf(r *http.Request, state *topology.State, stored topology.App, next intent.App) error {
	op, _ := operatorOf(r)
	if name, ok := newSecret(stored, next, func(name string) bool { return ownsSecret(op, state, name, nil) }); ok && op.Scoped() {
		return outOfScope(r, "give app "+next.Name+" the secret "+name)
	}
	if path, ok := newMount(stored, next); ok && rightsOf(r).Scoped() {
		return outOfScope(r, "let app "+next.Name+" mount "+clip.Text(path)+" of the hosts")
	}
	return nil
}

// newSecret returns a secret of a version that neither the declared nor the stable version of the
// app has, and that the operator does not own. The app could print the value.
//
// No operator owns a certificate: a route proves no right to a name, because the DNS hook and the
// mesh's authority also certify names that others serve.
func newSecret(stored topology.App, next intent.App, owns func(string) bool) (name string, ok bool) {
	for name, use := range next.Secrets {
		name = topology.StoredSecret(name, use)
		_, declared := topology.BoundSecret(stored.Spec, name)
		if _, stable := topology.BoundSecret(stored.Versions[stored.Stable], name); !declared && !stable && (topology.OwnSecret(name) || !owns(name)) {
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

func visibleIntents(r *http.Request, in intent.Intents) intent.Intents {
	if !rightsOf(r).Scoped() {
		return in
	}
	return intent.Intents{Apps: visible(r, in.Apps, func(a intent.App) string { return a.Name })}
}

func visibleStatus(r *http.Request, list []topology.AppStatus) []topology.AppStatus {
	return visible(r, list, func(st topology.AppStatus) string { return st.App })
}

func visibleData(r *http.Request, list []topology.AppData) []topology.AppData {
	return visible(r, list, func(d topology.AppData) string { return d.App })
}

func visibleUsage(r *http.Request, u api.HostUsage) api.HostUsage {
	u.Copies = visible(r, u.Copies, func(c api.CopyUsage) string { return c.ID })
	u.Traffic = visible(r, u.Traffic, func(t api.Traffic) string { return t.App })
	return u
}

// visibleReflexTroubles leaves a caller with rights to some apps only the reflexes within those.
func visibleReflexTroubles(r *http.Request, list []api.ReflexTrouble) []api.ReflexTrouble {
	return visible(r, list, func(t api.ReflexTrouble) string { return t.App })
}

// visibleFrozen returns a freeze as it applies to the caller's apps; nil if it does not.
func visibleFrozen(r *http.Request, f *api.Frozen) *api.Frozen {
	if f == nil || len(f.Apps) == 0 {
		return f
	}
	own := *f
	if own.Apps = visible(r, f.Apps, func(app string) string { return app }); len(own.Apps) == 0 {
		return nil
	}
	return &own
}

// visibleArtifacts returns the packages that the caller's apps use.
func visibleArtifacts(r *http.Request, list []api.Artifact) []api.Artifact {
	if !rightsOf(r).Scoped() {
		return list
	}
	out := []api.Artifact{}
	for _, a := range list {
		if a.Apps = visible(r, a.Apps, func(app string) string { return app }); len(a.Apps) > 0 {
			out = append(out, a)
		}
	}
	return out
}

func visiblePreview(r *http.Request, p topology.Preview) topology.Preview {
	p.Rest, p.Data, p.Left = visibleRest(r, p.Rest), visibleData(r, p.Data), visibleData(r, p.Left)
	p.Singletons = visible(r, p.Singletons, func(f topology.Failover) string { return f.App })
	if p.IfRemoved != nil {
		p.IfRemoved = new(visibleRest(r, *p.IfRemoved))
	}
	return p
}

func visibleRest(r *http.Request, p topology.Rest) topology.Rest {
	placed, down := func(p topology.Placed) string { return p.Copy.App }, func(d topology.Down) string { return d.Copy.App }
	p.Moves = visible(r, p.Moves, func(m topology.Move) string { return m.Copy.App })
	p.Unplaced = visible(r, p.Unplaced, func(u topology.Unplaced) string { return u.Copy.App })
	p.Placed, p.Ended = visible(r, p.Placed, placed), visible(r, p.Ended, placed)
	p.Down, p.Stops = visible(r, p.Down, down), visible(r, p.Stops, down)
	return p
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

// showsEvent reports whether a caller with these rights may see an event.
func showsEvent(has topology.Rights, e events.Event) bool {
	return !has.Scoped() || has.Covers(appOfEvent(e))
}

// showsLine is showsEvent for an encoded event.
func showsLine(has topology.Rights, line []byte) bool {
	if !has.Scoped() {
		return true
	}
	e, err := events.Parse(line)
	return err == nil && showsEvent(has, e)
}

// visibleCauses returns the events of an explanation that the caller may see. Events of hosts
// stay, because they explain why copies have moved.
func visibleCauses(r *http.Request, chain []events.Event) []events.Event {
	has := rightsOf(r)
	return slices.DeleteFunc(append([]events.Event{}, chain...), func(e events.Event) bool {
		return !showsEvent(has, e) && !strings.HasPrefix(e.Subject, events.HostSubject(""))
	})
}
