package webui

import (
	"reflect"
	"slices"

	"github.com/ganglion-mesh/ganglion/dashboard/overview"
)

// storyLines is how many lines of the story a page gets.
const storyLines = 100

// update is one line of /live. An absent part has not changed.
type update struct {
	Write   bool                  `json:"write"`
	Summary *overview.Summary     `json:"summary,omitempty"`
	Apps    *delta[overview.App]  `json:"apps,omitempty"`
	Hosts   *delta[overview.Host] `json:"hosts,omitempty"`
	Story   *delta[overview.Line] `json:"story,omitempty"`
}

// delta is the change of a list. The page redraws only the changed items.
type delta[T any] struct {
	Order   []string     `json:"order"` // the keys of all items; null: as before
	Changed map[string]T `json:"changed"`
}

// pageState is what one page was last sent.
type pageState struct {
	write     bool
	app, host string // the filter of the story

	summary overview.Summary
	apps    sentList[overview.App]
	hosts   sentList[overview.Host]
	story   sentList[overview.Line]
}

// update returns the differences of o, and reports whether there are any.
func (p *pageState) update(o *overview.Overview) (u update, news bool) {
	u = update{
		Write: p.write,
		Apps:  p.apps.update(o.Apps, func(a overview.App) string { return a.Name }),
		Hosts: p.hosts.update(o.Hosts, func(h overview.Host) string { return h.Name }),
		Story: p.story.update(o.Story.Last(storyLines, p.app, p.host), func(l overview.Line) string { return l.ID }),
	}
	if !reflect.DeepEqual(p.summary, o.Summary) {
		p.summary, u.Summary = o.Summary, &o.Summary
	}
	return u, u != update{Write: p.write}
}

type sentList[T any] struct {
	order []string
	items map[string]T // nil: nothing was sent yet
}

func (s *sentList[T]) update(list []T, keyOf func(T) string) *delta[T] {
	d := &delta[T]{Changed: map[string]T{}}
	order, items := make([]string, len(list)), make(map[string]T, len(list))
	for i, item := range list {
		key := keyOf(item)
		if order[i], items[key] = key, item; !reflect.DeepEqual(s.items[key], item) {
			d.Changed[key] = item
		}
	}
	if s.items == nil || !slices.Equal(order, s.order) {
		d.Order = order
	}
	if s.order, s.items = order, items; d.Order == nil && len(d.Changed) == 0 {
		return nil
	}
	return d
}
