package webui

import (
	"reflect"
	"slices"

	"github.com/ganglion-mesh/ganglion/internal/dashboard/overview"
)

// maxEventsSent is how many of the latest events the dashboard gets.
const maxEventsSent = 100

// update is one line of the /live stream. A part that is absent has not changed.
type update struct {
	Write   bool                              `json:"write"`
	Summary *overview.Summary                 `json:"summary,omitempty"`
	Apps    *listDelta[overview.App]          `json:"apps,omitempty"`
	Hosts   *listDelta[overview.Host]         `json:"hosts,omitempty"`
	Story   *listDelta[overview.EventSummary] `json:"story,omitempty"`

	Map      *overview.MeshMap            `json:"map,omitempty"`
	Rules    *listDelta[overview.Rule]    `json:"rules,omitempty"`
	Projects *listDelta[overview.Project] `json:"projects,omitempty"`
}

// listDelta is the change of a list. The dashboard redraws only the changed items.
type listDelta[T any] struct {
	Order   []string     `json:"order"` // the keys of all items in display order; null if unchanged
	Changed map[string]T `json:"changed"`
}

// pageState is the overview as it was last sent to one browser tab.
type pageState struct {
	write     bool
	app, host string // filter of the events

	summary overview.Summary
	apps    listChangeTracker[overview.App]
	hosts   listChangeTracker[overview.Host]
	story   listChangeTracker[overview.EventSummary]

	meshMap  overview.MeshMap
	rules    listChangeTracker[overview.Rule]
	projects listChangeTracker[overview.Project]
}

// diff returns how o differs from what was last sent, and whether it differs at all. It records o as sent.
func (p *pageState) diff(o *overview.Overview) (u update, changed bool) {
	u = update{
		Write: p.write,
		Apps:  p.apps.diff(o.Apps, func(a overview.App) string { return a.Name }),
		Hosts: p.hosts.diff(o.Hosts, func(h overview.Host) string { return h.Name }),
		Story: p.story.diff(o.Story.Last(maxEventsSent, p.app, p.host), func(l overview.EventSummary) string { return l.ID }),

		Rules:    p.rules.diff(o.Rules, func(r overview.Rule) string { return r.Name }),
		Projects: p.projects.diff(o.Projects, func(p overview.Project) string { return p.Name }),
	}
	if !reflect.DeepEqual(p.meshMap, o.Map) {
		p.meshMap, u.Map = o.Map, &o.Map
	}
	if !reflect.DeepEqual(p.summary, o.Summary) {
		p.summary, u.Summary = o.Summary, &o.Summary
	}
	return u, u != update{Write: p.write}
}

type listChangeTracker[T any] struct {
	order []string
	items map[string]T // nil: nothing was sent yet
}

func (t *listChangeTracker[T]) diff(list []T, keyOf func(T) string) *listDelta[T] {
	d := &listDelta[T]{Changed: map[string]T{}}
	order, items := make([]string, len(list)), make(map[string]T, len(list))
	for i, item := range list {
		key := keyOf(item)
		if order[i], items[key] = key, item; !reflect.DeepEqual(t.items[key], item) {
			d.Changed[key] = item
		}
	}
	if t.items == nil || !slices.Equal(order, t.order) {
		d.Order = order
	}
	if t.order, t.items = order, items; d.Order == nil && len(d.Changed) == 0 {
		return nil
	}
	return d
}
