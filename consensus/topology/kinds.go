package topology

import (
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
)

// declaration is a stored intent of any kind.
type declaration struct {
	kind, name, set string
	modified        uint64
	addTo           func(*intent.Intents)
}

// kind says where the declarations of one kind are stored. Each kind has an editor of its own, because
// their checks and effects have little in common.
type kind struct {
	name  string // as in intent.Change
	live  bool   // a live program may own one
	all   func(*State) []declaration
	find  func(s *State, name string) (declaration, bool)
	saved func(Restore) []declaration
}

func kindOf[T any](name string, live bool, all func(*State) []T, find func(*State, string) (T, bool), saved func(Restore) []T, describe func(*T) declaration) kind {
	each := func(list []T) []declaration {
		out := make([]declaration, len(list))
		for i := range list {
			out[i] = describe(&list[i])
			out[i].kind = name
		}
		return out
	}
	return kind{
		name: name, live: live,
		all:   func(s *State) []declaration { return each(all(s)) },
		saved: func(c Restore) []declaration { return each(saved(c)) },
		find: func(s *State, name string) (declaration, bool) {
			v, ok := find(s, name)
			return describe(&v), ok
		},
	}
}

// kinds lists all kinds, apps first.
var kinds = []kind{
	kindOf(intent.ChangeApp, true, (*State).Apps, (*State).App, func(c Restore) []App { return c.Apps }, func(a *App) declaration {
		return declaration{name: a.Spec.Name, set: a.Set, modified: a.Modified, addTo: func(in *intent.Intents) { in.Apps = append(in.Apps, a.Spec) }}
	}),
	kindOf(intent.ChangeReflex, true, (*State).Reflexes, (*State).Reflex, func(c Restore) []Reflex { return c.Reflexes }, func(r *Reflex) declaration {
		return declaration{name: r.Spec.Name, set: r.Set, modified: r.Modified, addTo: func(in *intent.Intents) { in.Reflexes = append(in.Reflexes, r.Spec) }}
	}),
	kindOf(intent.ChangeSense, true, (*State).Senses, (*State).Sense, func(c Restore) []Sense { return c.Senses }, func(x *Sense) declaration {
		return declaration{name: x.Spec.Name, set: x.Set, modified: x.Modified, addTo: func(in *intent.Intents) { in.Senses = append(in.Senses, x.Spec) }}
	}),
	kindOf(intent.ChangeBackupTarget, false, (*State).BackupTargets, (*State).BackupTarget, func(c Restore) []BackupTarget { return c.BackupTargets }, func(t *BackupTarget) declaration {
		return declaration{name: t.Spec.Name, set: t.Set, modified: t.Modified, addTo: func(in *intent.Intents) { in.BackupTargets = append(in.BackupTargets, t.Spec) }}
	}),
	kindOf(intent.ChangeNotify, false, NotifiesOf, NotifyOf, func(c Restore) []Notify { return c.Notifies }, func(n *Notify) declaration {
		return declaration{name: n.Spec.Name, set: n.Set, modified: n.Modified, addTo: func(in *intent.Intents) { in.Notifies = append(in.Notifies, n.Spec) }}
	}),
	kindOf(intent.ChangeHost, false, HostBlocksOf, hostBlockOf, func(c Restore) []HostBlock { return c.HostBlocks }, func(b *HostBlock) declaration {
		return declaration{name: b.Spec.Name, set: b.Set, modified: b.Modified, addTo: func(in *intent.Intents) { in.Hosts = append(in.Hosts, b.Spec) }}
	}),
	kindOf(intent.ChangeIngress, false, func(s *State) []Ingress { return s.ingress.listed() }, findIngress, func(c Restore) []Ingress { return c.Ingress.listed() }, func(x *Ingress) declaration {
		return declaration{name: intent.IngressName, set: x.Set, modified: x.Modified, addTo: func(in *intent.Intents) { in.Ingress = x.spec() }}
	}),
}

func (in *Ingress) listed() []Ingress {
	if in == nil {
		return nil
	}
	return []Ingress{*in}
}

func findIngress(s *State, name string) (Ingress, bool) {
	if s.ingress == nil || name != intent.IngressName {
		return Ingress{}, false
	}
	return *s.ingress, true
}

// KeyOf returns the key of an intent in PutIntents.Expect. kind is that of an intent.Change.
func KeyOf(kind, name string) string {
	if kind == intent.ChangeApp {
		return name
	}
	return kind + "/" + name
}

// KeysOf returns the keys of all intents.
func KeysOf(in intent.Intents) (keys []string) {
	for kind, name := range in.Names() {
		keys = append(keys, KeyOf(kind, name))
	}
	return keys
}

// splitKey undoes KeyOf.
func splitKey(key string) (kind, string) {
	prefix, name, ok := strings.Cut(key, "/")
	if i := slices.IndexFunc(kinds, func(k kind) bool { return k.name == prefix }); ok && i > 0 {
		return kinds[i], name
	}
	return kinds[0], key
}

// neverLive reports whether no live program can own the intent with a key.
func neverLive(key string) bool {
	k, _ := splitKey(key)
	return !k.live
}

func (s *State) declaration(key string) (declaration, bool) {
	k, name := splitKey(key)
	return k.find(s, name)
}

// ModifiedOf returns the index at which the intent named by a key of Expect last changed, or 0
// if it does not exist.
func (s *State) ModifiedOf(key string) uint64 {
	d, _ := s.declaration(key)
	return d.modified
}

// SetOf returns the set of an app, or of an intent by its KeyOf.
func (s *State) SetOf(key string) (set string, exists bool) {
	d, ok := s.declaration(key)
	return d.set, ok
}

// DeclaredAs returns the one intent with a key.
func (s *State) DeclaredAs(key string) (in intent.Intents, exists bool) {
	d, ok := s.declaration(key)
	if ok {
		d.addTo(&in)
	}
	return in, ok
}

// Declared returns the intents of a set, or all intents if set is empty.
func (s *State) Declared(set string) intent.Intents {
	return s.declared(func(d declaration) bool { return set == "" || d.set == set })
}

func (s *State) declared(wanted func(declaration) bool) (in intent.Intents) {
	for _, k := range kinds {
		for _, d := range k.all(s) {
			if wanted(d) {
				d.addTo(&in)
			}
		}
	}
	return in
}

// checkNames checks that the names of a list are valid and unique. The proposer validates the rest.
func checkNames[T any](kind string, list []T, name func(T) string) *Rejected {
	seen := map[string]bool{}
	for _, spec := range list {
		if err := intent.CheckName(name(spec)); err != nil {
			return reject(RejectInvalid, "apply %s: %v", kind, err)
		}
		if seen[name(spec)] {
			return reject(RejectInvalid, "apply %s %s: it is declared twice", kind, name(spec))
		}
		seen[name(spec)] = true
	}
	return nil
}
