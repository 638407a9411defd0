package compose

import (
	"errors"
	"slices"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/intent/compose/model"
	"github.com/ganglion-mesh/ganglion/intent/expr"
)

// readDeclarations declares the backup targets, notifications and host blocks of the project. The
// names of the first two begin with the project's, so that one file serves several projects.
func (p *project) readDeclarations() {
	own := p.model.Root.Get(model.Extension)
	for _, n := range own.Get("backup_target").All() {
		if t := (intent.BackupTarget{}); decode(p, n, &t) {
			t.Name = p.declaredName(n.Key)
			p.declared.BackupTargets = append(p.declared.BackupTargets, t)
			p.failIf(n, t.Validate())
		}
	}
	for _, n := range own.Get("notify").All() {
		if hook := (intent.Notify{}); decode(p, n, &hook) {
			hook.Name = p.declaredName(n.Key)
			p.declared.Notifies = append(p.declared.Notifies, hook)
			p.failIf(n, hook.Validate())
		}
	}
	for _, n := range own.Get("host").All() {
		if h := (intent.Host{}); decode(p, n, &h) {
			h.Name = n.Key
			p.declared.Hosts = append(p.declared.Hosts, h)
			p.failIf(n, h.Validate())
		}
	}
}

func (p *project) declaredName(key string) string {
	return p.meshWide(key, func(string) bool { return false })
}

// fail reports a value below x-ganglion that refuses the project.
func (p *project) fail(at model.Pos, format string, args ...any) {
	p.add(finding{Note: Note{Pos: at}, fatal: true}, model.Extension+": "+format, args...)
}

// failIf reports the problems of the declaration in n, each at the line of its key.
func (p *project) failIf(n *model.Node, err error) {
	invalid, ok := errors.AsType[*intent.ValidationError](err)
	if !ok {
		return
	}
	for _, problem := range invalid.Problems {
		at := n
		if e := n.Get(problem.Path); e != nil {
			at = e
		}
		p.fail(at.Pos, "%s: %s", n.Key, problem.String())
	}
}

// inherited returns a block of a service, with the entries of the project's block that it lacks; or nil.
func (s *service) inherited(key string) *model.Node {
	own, common := s.source.Get(model.Extension, key), s.project.model.Root.Get(model.Extension, key)
	switch {
	case own == nil:
		return common
	case common == nil:
		return own
	}
	return &model.Node{Pos: own.Pos, Key: key, Entries: slices.Concat(own.Entries, common.Entries)} // Get finds the first
}

// readUpdate declares x-ganglion.update over what the keys of Compose have declared.
func readUpdate(s *service) {
	n, update := s.inherited("update"), s.app.Update
	if n != nil && decode(s.project, n, &update) {
		s.extend(n, func(a *intent.App) { a.Update = update })
	}
}

// readPlace adds x-ganglion.place to the constraints of a service. with and avoid name services, or else apps.
func readPlace(s *service) {
	n, place := s.inherited("place"), s.app.Place
	for _, list := range []*[]string{&place.Require, &place.Prefer, &place.Hosts, &place.Avoid, &place.With, &place.Holders} {
		*list = slices.Clone(*list)
	}
	if n == nil || !decode(s.project, n, &place) {
		return
	}
	for _, rule := range slices.Concat(place.Require, place.Prefer) {
		if _, err := expr.CompilePlacement(rule); err != nil {
			s.lack(n.Pos, "%s: place: %v", model.Extension, err)
		}
	}
	for _, list := range []*[]string{&place.With, &place.Avoid} {
		var apps []string
		for _, name := range *list {
			if other := s.project.named[name]; other != nil {
				name = other.app.Name
			}
			if name != s.app.Name && !slices.Contains(apps, name) { // the project's block names this service too
				apps = append(apps, name)
			}
		}
		*list = apps
	}
	s.extend(n, func(a *intent.App) { a.Place = place })
}

// readSecretBlocks declares x-ganglion.secret.
func readSecretBlocks(s *service) {
	for _, n := range s.source.Get(model.Extension, "secret").All() {
		if use := s.app.Secrets[n.Key]; decode(s.project, n, &use) {
			s.extend(n, func(a *intent.App) { put(&a.Secrets, n.Key, use) })
		}
	}
}

// extend applies the change of a block below x-ganglion, or refuses the project.
func (s *service) extend(n *model.Node, change func(*intent.App)) {
	if invalid, ok := errors.AsType[*intent.ValidationError](s.change(change)); ok {
		s.lack(n.Pos, "%s: %s", model.Extension, invalid.Problems[0].String())
	}
}
