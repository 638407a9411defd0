package rights

import (
	"encoding/json"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/eventlog"
)

// Visible returns the elements of list that the caller may see. app returns an element's app, or the id of a copy
// such as web/2.
func Visible[T any](c Caller, list []T, app func(T) string) []T {
	rights := c.Rights()
	if !rights.Scoped() {
		return list
	}
	return slices.DeleteFunc(slices.Clone(list), func(v T) bool {
		name, _, _ := strings.Cut(app(v), "/")
		return !rights.Covers(name)
	})
}

// VisibleIntents returns the declarations that the caller may see.
func (c Caller) VisibleIntents(intents intent.Intents) intent.Intents {
	if !c.Rights().Scoped() {
		return intents
	}
	return intent.Intents{Apps: Visible(c, intents.Apps, func(a intent.App) string { return a.Name })}
}

// VisibleStatus returns the statuses of the apps that the caller may see.
func (c Caller) VisibleStatus(list []topology.AppStatus) []topology.AppStatus {
	return Visible(c, list, func(st topology.AppStatus) string { return st.App })
}

// VisibleData returns the data of the apps that the caller may see.
func (c Caller) VisibleData(list []topology.AppData) []topology.AppData {
	return Visible(c, list, func(d topology.AppData) string { return d.App })
}

// VisibleUsage returns the usage of the apps that the caller may see.
func (c Caller) VisibleUsage(u api.HostUsage) api.HostUsage {
	u.Copies = Visible(c, u.Copies, func(c api.CopyUsage) string { return c.ID })
	u.Traffic = Visible(c, u.Traffic, func(t api.Traffic) string { return t.App })
	return u
}

// VisibleReflexTroubles filters a list of troubles with self-healing rules down to the apps that the caller may see.
func (c Caller) VisibleReflexTroubles(list []api.ReflexTrouble) []api.ReflexTrouble {
	return Visible(c, list, func(t api.ReflexTrouble) string { return t.App })
}

// VisibleFreeze returns a freeze as it applies to the caller's apps; nil if it does not.
func (c Caller) VisibleFreeze(f *api.Frozen) *api.Frozen {
	if f == nil || len(f.Apps) == 0 {
		return f
	}
	visible := *f
	if visible.Apps = Visible(c, f.Apps, func(app string) string { return app }); len(visible.Apps) == 0 {
		return nil
	}
	return &visible
}

// VisibleArtifacts returns the packages that the caller's apps use.
func (c Caller) VisibleArtifacts(list []api.Artifact) []api.Artifact {
	if !c.Rights().Scoped() {
		return list
	}
	out := []api.Artifact{}
	for _, a := range list {
		if a.Apps = Visible(c, a.Apps, func(app string) string { return app }); len(a.Apps) > 0 {
			out = append(out, a)
		}
	}
	return out
}

// VisiblePreview returns the part of a plan that concerns the apps that the caller may see.
func (c Caller) VisiblePreview(p topology.Preview) topology.Preview {
	p.Rest, p.Data, p.Left = c.visibleOutcome(p.Rest), c.VisibleData(p.Data), c.VisibleData(p.Left)
	p.Singletons = Visible(c, p.Singletons, func(f topology.Failover) string { return f.App })
	if p.IfRemoved != nil {
		p.IfRemoved = new(c.visibleOutcome(*p.IfRemoved))
	}
	return p
}

func (c Caller) visibleOutcome(outcome topology.Rest) topology.Rest {
	placed, down := func(p topology.Placed) string { return p.Copy.App }, func(d topology.Down) string { return d.Copy.App }
	outcome.Moves = Visible(c, outcome.Moves, func(m topology.Move) string { return m.Copy.App })
	outcome.Unplaced = Visible(c, outcome.Unplaced, func(u topology.Unplaced) string { return u.Copy.App })
	outcome.Placed, outcome.Ended = Visible(c, outcome.Placed, placed), Visible(c, outcome.Ended, placed)
	outcome.Down, outcome.Stops = Visible(c, outcome.Down, down), Visible(c, outcome.Stops, down)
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

// MaySeeEvent reports whether a caller with these rights may see an event.
func MaySeeEvent(rights topology.Rights, e events.Event) bool {
	if project, ok := strings.CutPrefix(e.Subject, eventlog.ReleaseSubject("")); ok && rights.Scoped() {
		var data struct{ Apps []string }
		return rights.CoversProject(project) ||
			json.Unmarshal(e.Data, &data) == nil && len(data.Apps) > 0 &&
				!slices.ContainsFunc(data.Apps, func(app string) bool { return !rights.Covers(app) })
	}
	return !rights.Scoped() || rights.Covers(appOfEvent(e))
}

// MaySeeEventLine is MaySeeEvent for an encoded event.
func MaySeeEventLine(rights topology.Rights, line []byte) bool {
	if !rights.Scoped() {
		return true
	}
	e, err := events.Parse(line)
	return err == nil && MaySeeEvent(rights, e)
}

// VisibleCauses filters the chain of events shown by "ganglion why" down to those that the caller may see. Events about
// hosts stay, because they explain why copies have moved.
func (c Caller) VisibleCauses(chain []events.Event) []events.Event {
	rights := c.Rights()
	return slices.DeleteFunc(append([]events.Event{}, chain...), func(e events.Event) bool {
		return !MaySeeEvent(rights, e) && !strings.HasPrefix(e.Subject, eventlog.HostSubject(""))
	})
}
