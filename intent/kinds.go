package intent

import (
	"iter"
	"slices"

	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// declarationKind provides the operations on one kind of declaration (apps, reflexes, …) that the methods of Intents need.
type declarationKind interface {
	names(in *Intents, yield func(kind, name string) bool) bool
	count(in *Intents) int
	normalize(in *Intents)
	clearDefaults(in *Intents)
	diff(old, new *Intents) []Change
	problems(in *Intents) []Problem
}

// kinds lists all kinds of declaration, in the order in which Diff reports them. The App and Reflex entries have no check
// function. Intents.problems validates those two itself, so that it can attach a source file and line to each error.
var kinds = []declarationKind{
	typedDeclarationKind[App]{
		kind: ChangeApp, list: func(in *Intents) *[]App { return &in.Apps }, name: func(a App) string { return a.Name },
		withDefaults: App.WithDefaults, withoutDefaults: App.withoutDefaults,
		diffBaseline: func(a App) App {
			return App{Name: a.Name, PerHost: a.PerHost, Singleton: a.Singleton, Schedule: a.Schedule, Once: a.Once}
		},
	},
	typedDeclarationKind[Reflex]{
		kind: ChangeReflex, list: func(in *Intents) *[]Reflex { return &in.Reflexes }, name: func(r Reflex) string { return r.Name },
		withDefaults: Reflex.withDefaults, withoutDefaults: Reflex.withoutDefaults, diffBaseline: func(r Reflex) Reflex { return Reflex{Name: r.Name} },
	},
	typedDeclarationKind[Sense]{
		kind: ChangeSense, path: "senses", list: func(in *Intents) *[]Sense { return &in.Senses }, name: func(s Sense) string { return s.Name },
		withDefaults: Sense.withDefaults, withoutDefaults: Sense.withoutDefaults,
		diffBaseline: func(s Sense) Sense { return Sense{Name: s.Name} }, check: Sense.problems,
	},
	typedDeclarationKind[BackupTarget]{
		kind: ChangeBackupTarget, path: "backup_targets", list: func(in *Intents) *[]BackupTarget { return &in.BackupTargets },
		name: func(t BackupTarget) string { return t.Name }, withDefaults: BackupTarget.withDefaults, withoutDefaults: BackupTarget.withoutDefaults,
		diffBaseline: func(t BackupTarget) BackupTarget { return BackupTarget{Name: t.Name} }, check: BackupTarget.problems,
	},
	typedDeclarationKind[Notify]{
		kind: ChangeNotify, path: "notifies", list: func(in *Intents) *[]Notify { return &in.Notifies }, name: func(n Notify) string { return n.Name },
		withDefaults: Notify.withDefaults, withoutDefaults: Notify.withoutDefaults,
		diffBaseline: func(n Notify) Notify { return Notify{Name: n.Name} }, check: Notify.problems,
	},
	typedDeclarationKind[Host]{
		kind: ChangeHost, path: "hosts", list: func(in *Intents) *[]Host { return &in.Hosts }, name: func(h Host) string { return h.Name },
		withDefaults: func(h Host) Host { return h }, withoutDefaults: func(h Host) Host { return h },
		diffBaseline: func(h Host) Host { return Host{Name: h.Name} }, check: Host.problems,
	},
	typedDeclarationKind[Ingress]{
		kind: ChangeIngress, single: func(in *Intents) **Ingress { return &in.Ingress }, name: func(Ingress) string { return IngressName },
		withDefaults: Ingress.WithDefaults, withoutDefaults: Ingress.withoutDefaults,
		diffBaseline: func(Ingress) Ingress { return Ingress{} }, check: Ingress.problems,
	},
}

// typedDeclarationKind implements declarationKind for the declarations of type T.
type typedDeclarationKind[T any] struct {
	kind string // the value of Change.Kind
	path string // the JSON name of the list in Intents
	// Exactly one of list and single is set: Intents holds either a list of T, or at most one T.
	list   func(*Intents) *[]T
	single func(*Intents) **T
	name   func(T) string

	withDefaults, withoutDefaults func(T) T // return T with its defaults filled in, or cleared
	diffBaseline                  func(T) T // returns the baseline against which an added declaration is diffed
	check                         func(T) []Problem
}

func (k typedDeclarationKind[T]) all(in *Intents) []T {
	if k.single != nil {
		return asList(*k.single(in))
	}
	return *k.list(in)
}

func (k typedDeclarationKind[T]) count(in *Intents) int { return len(k.all(in)) }

func (k typedDeclarationKind[T]) names(in *Intents, yield func(kind, name string) bool) bool {
	return !slices.ContainsFunc(k.all(in), func(v T) bool { return !yield(k.kind, k.name(v)) })
}

func (k typedDeclarationKind[T]) normalize(in *Intents)     { k.mapAll(in, k.withDefaults) }
func (k typedDeclarationKind[T]) clearDefaults(in *Intents) { k.mapAll(in, k.withoutDefaults) }

func (k typedDeclarationKind[T]) mapAll(in *Intents, f func(T) T) {
	if k.single != nil {
		*k.single(in) = mapPointer(*k.single(in), f)
	} else {
		*k.list(in) = mapSlice(*k.list(in), f)
	}
}

// mapSlice returns a new list with f applied to each element.
func mapSlice[T any](list []T, f func(T) T) []T {
	list = slices.Clone(list)
	for i := range list {
		list[i] = f(list[i])
	}
	return list
}

func (k typedDeclarationKind[T]) diff(old, new *Intents) []Change {
	return diffDeclarationsByName(k.kind, mapSlice(k.all(old), k.withDefaults),
		mapSlice(k.all(new), k.withDefaults), k.name, func(v T) T { return k.withDefaults(k.diffBaseline(v)) })
}

// problems validates each declaration, and finds duplicate names.
func (k typedDeclarationKind[T]) problems(in *Intents) (out []Problem) {
	if k.check == nil {
		return nil
	}

	seen := map[string]bool{}
	for i, v := range k.all(in) {
		name, at := k.name(v), k.kind
		if syntax.CheckName(name) != nil {
			at = indexPath(k.path, i)
		} else if k.single == nil {
			at += "." + name
		}
		out = append(out, withPathPrefix(at, k.check(v))...)
		if seen[name] && name != "" {
			out = append(out, Problem{indexPath(k.path, i) + ".name", syntax.Quote(name) + " is declared twice"})
		}
		seen[name] = true
	}
	return out
}

// Names yields the kind and the name of each declaration, in the form of Change.Kind and Change.Name.
func (in Intents) Names() iter.Seq2[string, string] {
	return func(yield func(kind, name string) bool) {
		for _, k := range kinds {
			if !k.names(&in, yield) {
				return
			}
		}
	}
}

// maxDeclarationsPerKind returns the number of declarations of the most numerous kind.
func (in Intents) maxDeclarationsPerKind() (n int) {
	for _, k := range kinds {
		n = max(n, k.count(&in))
	}
	return n
}
