package compose

import (
	"errors"
	"slices"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/load/compose/model"
	"github.com/ganglion-mesh/ganglion/internal/spec/expr"
	"github.com/ganglion-mesh/ganglion/internal/spec/naming"
)

// readProjectExtension converts the project-level x-ganglion keys: backup_target, notify, sense, reflex, host and ingress.
// Names under the first four are prefixed with the project's name, so that one file can serve several projects.
func (p *project) readProjectExtension() {
	extension := p.model.Root.Get(model.Extension)
	for _, n := range extension.Get("backup_target").All() {
		if t := (intent.BackupTarget{}); decodeBlock(p, n, &t) {
			t.Name = p.withProjectPrefix(n.Key)
			p.otherIntents.BackupTargets = append(p.otherIntents.BackupTargets, t)
			p.failIf(n, t.Validate())
		}
	}

	for _, n := range extension.Get("notify").All() {
		if hook := (intent.Notify{}); decodeBlock(p, n, &hook) {
			hook.Name = p.withProjectPrefix(n.Key)
			p.otherIntents.Notifies = append(p.otherIntents.Notifies, hook)
			p.failIf(n, hook.Validate())
		}
	}

	for _, n := range extension.Get("sense").All() {
		if sense := (intent.Sense{}); decodeBlock(p, n, &sense) {
			sense.Name = p.withProjectPrefix(n.Key)
			p.otherIntents.Senses = append(p.otherIntents.Senses, sense)
			p.failIf(n, sense.Validate())
		}
	}

	for _, n := range extension.Get("reflex").All() {
		if rule, ok := p.readReflex(n); ok {
			rule.Name = p.withProjectPrefix(n.Key)
			p.otherIntents.Reflexes = append(p.otherIntents.Reflexes, rule)
			p.failIf(n, intent.Intents{Reflexes: []intent.Reflex{rule}}.Validate())
		}
	}

	if n, ingress := extension.Get("ingress"), new(intent.Ingress); n != nil && decodeBlock(p, n, ingress) {
		p.otherIntents.Ingress = ingress
		p.failIf(n, intent.Intents{Ingress: ingress}.Validate())
	}

	for _, n := range extension.Get("host").All() {
		if h := (intent.Host{}); decodeBlock(p, n, &h) {
			h.Name = n.Key
			p.otherIntents.Hosts = append(p.otherIntents.Hosts, h)
			p.failIf(n, h.Validate())
		}
	}
}

// readReflex decodes one automation rule from x-ganglion.reflex. Service names in its scope and actions are translated to
// app names, and the names of the project's senses to those in the mesh.
func (p *project) readReflex(n *model.Node) (rule intent.Reflex, ok bool) {
	rule.Name, ok = n.Key, decodeBlock(p, n, &rule)
	return naming.RewriteRule(rule, func(ref naming.Reference) string {
		if ref.Kind == naming.Sense {
			return p.senseNameInMesh(ref.Name)
		}
		if s := p.serviceByName[ref.Name]; s != nil {
			return s.app.Name
		}
		return ref.Name
	}), ok
}

// senseNameInMesh returns the mesh's name for a sense of the project. Any other name means a sense of the mesh.
func (p *project) senseNameInMesh(name string) string {
	prefixed := p.withProjectPrefix(name)
	if slices.ContainsFunc(p.otherIntents.Senses, func(s intent.Sense) bool { return s.Name == prefixed }) {
		return prefixed
	}
	return name
}

// readReflexes declares x-ganglion.reflex of a service.
func readReflexes(s *service) {
	for _, n := range s.source.Get(model.Extension, "reflex").All() {
		if rule, ok := s.project.readReflex(n); ok {
			s.updateAppOrRecordError(n, func(a *intent.App) { a.Reflexes = append(slices.Clip(a.Reflexes), rule) })
		}
	}
}

func (p *project) withProjectPrefix(key string) string {
	return naming.MeshName(p.Set, key)
}

// fail records a fatal finding about a value below x-ganglion, so that the project is refused.
func (p *project) fail(pos model.Pos, format string, args ...any) {
	p.addFinding(finding{Note: Note{Pos: pos}, fatal: true}, model.Extension+": "+format, args...)
}

// failIf records each validation problem in err as a fatal finding, at the line of its key within n.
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

// mergedExtensionBlock returns the service's x-ganglion block with this key, completed by the entries of the project's block.
// It returns nil if neither has the block.
func (s *service) mergedExtensionBlock(key string) *model.Node {
	serviceBlock, projectBlock := s.source.Get(model.Extension, key), s.project.model.Root.Get(model.Extension, key)
	switch {
	case serviceBlock == nil:
		return projectBlock
	case projectBlock == nil:
		return serviceBlock
	}
	// Get returns the first match, so the service's entries win
	return &model.Node{Pos: serviceBlock.Pos, Key: key, Entries: slices.Concat(serviceBlock.Entries, projectBlock.Entries)}
}

// readUpdate applies x-ganglion.update on top of the update settings from the standard Compose keys.
func readUpdate(s *service) {
	n, update := s.mergedExtensionBlock("update"), s.app.Update
	if n != nil && decodeBlock(s.project, n, &update) {
		s.updateAppOrRecordError(n, func(a *intent.App) { a.Update = update })
	}
}

// readPlacementExtension adds x-ganglion.place to the placement constraints of a service. A name in place.with or place.avoid means the
// service of that name if there is one, and otherwise an app.
func readPlacementExtension(s *service) {
	n, place := s.mergedExtensionBlock("place"), s.app.Place
	for _, list := range []*[]string{&place.Require, &place.Prefer, &place.Hosts, &place.Avoid, &place.With, &place.Holders} {
		*list = slices.Clone(*list)
	}
	if n == nil || !decodeBlock(s.project, n, &place) {
		return
	}

	for _, rule := range slices.Concat(place.Require, place.Prefer) {
		if _, err := expr.CompilePlacement(rule); err != nil {
			s.reportFatal(n.Pos, "%s: place: %v", model.Extension, err)
		}
	}

	// Translate the names of services to those of their apps.
	for _, list := range []*[]string{&place.With, &place.Avoid} {
		var apps []string
		for _, name := range *list {
			if other := s.project.serviceByName[name]; other != nil {
				name = other.app.Name
			}
			if name != s.app.Name && !slices.Contains(apps, name) { // a project-wide block may name this service itself
				apps = append(apps, name)
			}
		}
		*list = apps
	}
	s.updateAppOrRecordError(n, func(a *intent.App) { a.Place = place })
}

// readSecretBlocks converts the service's x-ganglion.secret blocks.
func readSecretBlocks(s *service) {
	for _, n := range s.source.Get(model.Extension, "secret").All() {
		if use := s.app.Secrets[n.Key]; decodeBlock(s.project, n, &use) {
			s.updateAppOrRecordError(n, func(a *intent.App) { put(&a.Secrets, n.Key, use) })
		}
	}
}

// updateAppOrRecordError applies the change that the x-ganglion block n asks for. If the app would be invalid, it refuses the
// project.
func (s *service) updateAppOrRecordError(n *model.Node, change func(*intent.App)) {
	if invalid, ok := errors.AsType[*intent.ValidationError](s.updateAppIfValid(change)); ok {
		s.reportFatal(n.Pos, "%s: %s", model.Extension, invalid.Problems[0].String())
	}
}
