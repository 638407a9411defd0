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

// declarationKind gives uniform read access to the stored declarations of one kind, such as apps or reflexes. Writes go
// through a separate editor for each kind, because their checks and effects have little in common.
type declarationKind struct {
	name        string // name of the kind, such as intent.ChangeApp
	liveOwnable bool   // whether live programs (users' controllers) may create declarations of this kind
	all         func(*State) []declaration
	find        func(s *State, name string) (declaration, bool)
	inRestore   func(Restore) []declaration
}

func newDeclarationKind[T any](name string, live bool, all func(*State) []T, find func(*State, string) (T, bool), saved func(Restore) []T, describe func(*T) declaration) declarationKind {
	each := func(list []T) []declaration {
		out := make([]declaration, len(list))
		for i := range list {
			out[i] = describe(&list[i])
			out[i].kind = name
		}
		return out
	}
	return declarationKind{
		name: name, liveOwnable: live,
		all:       func(s *State) []declaration { return each(all(s)) },
		inRestore: func(c Restore) []declaration { return each(saved(c)) },
		find: func(s *State, name string) (declaration, bool) {
			v, ok := find(s, name)
			return describe(&v), ok
		},
	}
}

// declarationKinds lists every kind of declaration, with apps first.
var declarationKinds = []declarationKind{
	newDeclarationKind(intent.ChangeApp, true, (*State).Apps, (*State).App, func(c Restore) []App { return c.Apps }, func(a *App) declaration {
		return declaration{name: a.Spec.Name, set: a.Set, modified: a.Modified, addTo: func(in *intent.Intents) { in.Apps = append(in.Apps, a.Spec) }}
	}),
	newDeclarationKind(intent.ChangeReflex, true, (*State).Reflexes, (*State).Reflex, func(c Restore) []Reflex { return c.Reflexes }, func(r *Reflex) declaration {
		return declaration{name: r.Spec.Name, set: r.Set, modified: r.Modified, addTo: func(in *intent.Intents) { in.Reflexes = append(in.Reflexes, r.Spec) }}
	}),
	newDeclarationKind(intent.ChangeSense, true, (*State).Senses, (*State).Sense, func(c Restore) []Sense { return c.Senses }, func(x *Sense) declaration {
		return declaration{name: x.Spec.Name, set: x.Set, modified: x.Modified, addTo: func(in *intent.Intents) { in.Senses = append(in.Senses, x.Spec) }}
	}),
	newDeclarationKind(intent.ChangeBackupTarget, false, (*State).BackupTargets, (*State).BackupTarget, func(c Restore) []BackupTarget { return c.BackupTargets }, func(t *BackupTarget) declaration {
		return declaration{name: t.Spec.Name, set: t.Set, modified: t.Modified, addTo: func(in *intent.Intents) { in.BackupTargets = append(in.BackupTargets, t.Spec) }}
	}),
	newDeclarationKind(intent.ChangeNotify, false, NotifiesOf, NotifyOf, func(c Restore) []Notify { return c.Notifies }, func(n *Notify) declaration {
		return declaration{name: n.Spec.Name, set: n.Set, modified: n.Modified, addTo: func(in *intent.Intents) { in.Notifies = append(in.Notifies, n.Spec) }}
	}),
	newDeclarationKind(intent.ChangeHost, false, HostBlocksOf, hostBlockOf, func(c Restore) []HostBlock { return c.HostBlocks }, func(b *HostBlock) declaration {
		return declaration{name: b.Spec.Name, set: b.Set, modified: b.Modified, addTo: func(in *intent.Intents) { in.Hosts = append(in.Hosts, b.Spec) }}
	}),
	newDeclarationKind(intent.ChangeIngress, false, func(s *State) []Ingress { return s.ingress.asList() }, findIngress, func(c Restore) []Ingress { return c.Ingress.asList() }, func(x *Ingress) declaration {
		return declaration{name: intent.IngressName, set: x.Set, modified: x.Modified, addTo: func(in *intent.Intents) { in.Ingress = x.spec() }}
	}),
}

func (in *Ingress) asList() []Ingress {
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

// KeyOf returns the key that identifies a declaration, as in PutIntents.Expect: the name for an app, and "KIND/NAME"
// otherwise. kind is a constant such as intent.ChangeApp.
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

// splitDeclarationKey returns the kind and the name in a key that KeyOf has made.
func splitDeclarationKey(key string) (declarationKind, string) {
	prefix, name, ok := strings.Cut(key, "/")
	if i := slices.IndexFunc(declarationKinds, func(k declarationKind) bool { return k.name == prefix }); ok && i > 0 {
		return declarationKinds[i], name
	}
	return declarationKinds[0], key
}

// isForbiddenToLivePrograms reports whether a declaration is of a kind that only users may manage, such as a backup target.
// Live programs, the controllers that the leader runs, may declare only apps, reflex rules and sensors.
func isForbiddenToLivePrograms(key string) bool {
	k, _ := splitDeclarationKey(key)
	return !k.liveOwnable
}

func (s *State) findDeclaration(key string) (declaration, bool) {
	k, name := splitDeclarationKey(key)
	return k.find(s, name)
}

// ModifiedOf returns the log index at which a declaration last changed, or 0 if it does not exist. key is a result of KeyOf.
func (s *State) ModifiedOf(key string) uint64 {
	d, _ := s.findDeclaration(key)
	return d.modified
}

// SetOf returns the project that a declaration belongs to, which is the name given to "apply --set". The key is an app name,
// or a result of KeyOf.
func (s *State) SetOf(key string) (set string, exists bool) {
	d, ok := s.findDeclaration(key)
	return d.set, ok
}

// DeclaredAs returns an Intents that holds only the declaration with the given key.
func (s *State) DeclaredAs(key string) (in intent.Intents, exists bool) {
	d, ok := s.findDeclaration(key)
	if ok {
		d.addTo(&in)
	}
	return in, ok
}

// Declared returns the declarations that were applied under the given "--set" name. An empty name selects all declarations.
func (s *State) Declared(set string) intent.Intents {
	return s.intentsMatching(func(d declaration) bool { return set == "" || d.set == set })
}

func (s *State) intentsMatching(wanted func(declaration) bool) (in intent.Intents) {
	for _, k := range declarationKinds {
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
