package state

import (
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// declaredResource is a stored intent of any kind.
type declaredResource struct {
	kind, name, set string
	modified        uint64
	addTo           func(*intent.Intents)
}

// declarationKind gives uniform read access to the stored declarations of one kind, such as apps or reflexes. Writes go
// through a separate editor for each kind, because their checks and effects have little in common.
type declarationKind struct {
	name        string // name of the kind, such as intent.ChangeApp
	liveOwnable bool   // whether live programs may create declarations of this kind
	all         func(*State) []declaredResource
	find        func(s *State, name string) (declaredResource, bool)
	inRestore   func(Restore) []declaredResource
}

func newDeclarationKind[T any](
	name string, live bool, all func(*State) []T, find func(*State, string) (T, bool), saved func(Restore) []T, describe func(*T) declaredResource,
) declarationKind {
	each := func(list []T) []declaredResource {
		out := make([]declaredResource, len(list))
		for i := range list {
			out[i] = describe(&list[i])
			out[i].kind = name
		}
		return out
	}
	return declarationKind{
		name: name, liveOwnable: live,
		all:       func(s *State) []declaredResource { return each(all(s)) },
		inRestore: func(c Restore) []declaredResource { return each(saved(c)) },
		find: func(s *State, name string) (declaredResource, bool) {
			v, ok := find(s, name)
			return describe(&v), ok
		},
	}
}

// declarationKinds lists every kind of declaration, with apps first.
var declarationKinds = []declarationKind{
	newDeclarationKind(intent.ChangeApp, true, (*State).Apps, (*State).App, func(c Restore) []App { return c.Apps }, func(a *App) declaredResource {
		return declaredResource{name: a.Spec.Name, set: a.Set, modified: a.Modified, addTo: func(in *intent.Intents) { in.Apps = append(in.Apps, a.Spec) }}
	}),
	newDeclarationKind(intent.ChangeReflex, true, (*State).Reflexes, (*State).Reflex,
		func(c Restore) []Reflex { return c.Reflexes }, func(r *Reflex) declaredResource {
			return declaredResource{name: r.Spec.Name, set: r.Set, modified: r.Modified, addTo: func(in *intent.Intents) { in.Reflexes = append(in.Reflexes, r.Spec) }}
		}),
	newDeclarationKind(intent.ChangeSense, true, (*State).Senses, (*State).Sense, func(c Restore) []Sense { return c.Senses }, func(x *Sense) declaredResource {
		return declaredResource{name: x.Spec.Name, set: x.Set, modified: x.Modified, addTo: func(in *intent.Intents) { in.Senses = append(in.Senses, x.Spec) }}
	}),
	newDeclarationKind(intent.ChangeBackupTarget, false, (*State).BackupTargets, (*State).BackupTarget,
		func(c Restore) []BackupTarget { return c.BackupTargets }, func(t *BackupTarget) declaredResource {
			return declaredResource{
				name: t.Spec.Name, set: t.Set, modified: t.Modified,
				addTo: func(in *intent.Intents) { in.BackupTargets = append(in.BackupTargets, t.Spec) },
			}
		}),
	newDeclarationKind(intent.ChangeNotify, false, NotifiesOf, NotifyOf, func(c Restore) []Notify { return c.Notifies }, func(n *Notify) declaredResource {
		return declaredResource{name: n.Spec.Name, set: n.Set, modified: n.Modified, addTo: func(in *intent.Intents) { in.Notifies = append(in.Notifies, n.Spec) }}
	}),
	newDeclarationKind(intent.ChangeHost, false, HostBlocksOf, hostBlockOf,
		func(c Restore) []HostBlock { return c.HostBlocks }, func(b *HostBlock) declaredResource {
			return declaredResource{name: b.Spec.Name, set: b.Set, modified: b.Modified, addTo: func(in *intent.Intents) { in.Hosts = append(in.Hosts, b.Spec) }}
		}),
	newDeclarationKind(intent.ChangeIngress, false, func(s *State) []Ingress { return s.ingress.asList() },
		findIngress, func(c Restore) []Ingress { return c.Ingress.asList() }, func(x *Ingress) declaredResource {
			return declaredResource{name: intent.IngressName, set: x.Set, modified: x.Modified, addTo: func(in *intent.Intents) { in.Ingress = x.spec() }}
		}),
}

func (ingress *Ingress) asList() []Ingress {
	if ingress == nil {
		return nil
	}
	return []Ingress{*ingress}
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
func KeysOf(intents intent.Intents) (keys []string) {
	for kind, name := range intents.Names() {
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

// onlyUsersMayDeclare reports whether a declaration is of a kind that only users may manage, such as a backup target.
// Live programs may declare only apps, reflex rules and senses.
func onlyUsersMayDeclare(declarationKey string) bool {
	k, _ := splitDeclarationKey(declarationKey)
	return !k.liveOwnable
}

func (s *State) findDeclaration(key string) (declaredResource, bool) {
	k, name := splitDeclarationKey(key)
	return k.find(s, name)
}

// LastModifiedIndex returns the log index at which a declaration last changed, or 0 if it does not exist. key is a result of KeyOf.
func (s *State) LastModifiedIndex(key string) uint64 {
	d, _ := s.findDeclaration(key)
	return d.modified
}

// SetOf returns the project that a declaration belongs to, which is the name given to "apply --set". The key is an app name,
// or a result of KeyOf.
func (s *State) SetOf(declarationKey string) (setName string, exists bool) {
	d, ok := s.findDeclaration(declarationKey)
	return d.set, ok
}

// DeclarationByKey returns an Intents that holds only the declaration with the given key.
func (s *State) DeclarationByKey(key string) (intents intent.Intents, exists bool) {
	d, ok := s.findDeclaration(key)
	if ok {
		d.addTo(&intents)
	}
	return intents, ok
}

// DeclarationsInSet returns the declarations that were applied under the given "--set" name. An empty name selects all declarations.
func (s *State) DeclarationsInSet(setName string) intent.Intents {
	return s.intentsMatching(func(d declaredResource) bool { return setName == "" || d.set == setName })
}

func (s *State) intentsMatching(wanted func(declaredResource) bool) (intents intent.Intents) {
	for _, k := range declarationKinds {
		for _, d := range k.all(s) {
			if wanted(d) {
				d.addTo(&intents)
			}
		}
	}
	return intents
}

// checkNames checks that the names of a list are valid and unique. The proposer validates the rest.
func checkNames[T any](kind string, list []T, name func(T) string) *topology.Rejected {
	seen := map[string]bool{}
	for _, spec := range list {
		if err := syntax.CheckName(name(spec)); err != nil {
			return reject(topology.RejectInvalid, "apply %s: %v", kind, err)
		}
		if seen[name(spec)] {
			return reject(topology.RejectInvalid, "apply %s %s: it is declared twice", kind, name(spec))
		}
		seen[name(spec)] = true
	}
	return nil
}
