package intent

import (
	"iter"
	"slices"
)

// kind is one kind of declaration, as the functions on all Intents need it.
type kind interface {
	names(in *Intents, yield func(kind, name string) bool) bool
	count(in *Intents) int
	normalize(in *Intents)
	simplify(in *Intents)
	diff(old, new *Intents) []Change
	problems(in *Intents) []Problem
}

// kinds lists all kinds in the order of a Diff. Apps and reflexes have no check here: their problems
// need a place in a Go program.
var kinds = []kind{
	kindOf[App]{
		kind: ChangeApp, list: func(in *Intents) *[]App { return &in.Apps }, name: func(a App) string { return a.Name },
		normal: App.WithDefaults, plain: App.withoutDefaults,
		blank: func(a App) App {
			return App{Name: a.Name, PerHost: a.PerHost, Singleton: a.Singleton, Schedule: a.Schedule, Once: a.Once}
		},
	},
	kindOf[Reflex]{
		kind: ChangeReflex, list: func(in *Intents) *[]Reflex { return &in.Reflexes }, name: func(r Reflex) string { return r.Name },
		normal: Reflex.withDefaults, plain: Reflex.withoutDefaults, blank: func(r Reflex) Reflex { return Reflex{Name: r.Name} },
	},
	kindOf[Sense]{
		kind: ChangeSense, path: "senses", list: func(in *Intents) *[]Sense { return &in.Senses }, name: func(s Sense) string { return s.Name },
		normal: Sense.withDefaults, plain: Sense.withoutDefaults, blank: func(s Sense) Sense { return Sense{Name: s.Name} }, check: Sense.problems,
	},
	kindOf[BackupTarget]{
		kind: ChangeBackupTarget, path: "backup_targets", list: func(in *Intents) *[]BackupTarget { return &in.BackupTargets },
		name: func(t BackupTarget) string { return t.Name }, normal: BackupTarget.withDefaults, plain: BackupTarget.withoutDefaults,
		blank: func(t BackupTarget) BackupTarget { return BackupTarget{Name: t.Name} }, check: BackupTarget.problems,
	},
	kindOf[Notify]{
		kind: ChangeNotify, path: "notifies", list: func(in *Intents) *[]Notify { return &in.Notifies }, name: func(n Notify) string { return n.Name },
		normal: Notify.withDefaults, plain: Notify.withoutDefaults, blank: func(n Notify) Notify { return Notify{Name: n.Name} }, check: Notify.problems,
	},
	kindOf[Host]{
		kind: ChangeHost, path: "hosts", list: func(in *Intents) *[]Host { return &in.Hosts }, name: func(h Host) string { return h.Name },
		normal: func(h Host) Host { return h }, plain: func(h Host) Host { return h }, blank: func(h Host) Host { return Host{Name: h.Name} }, check: Host.problems,
	},
	kindOf[Ingress]{
		kind: ChangeIngress, only: func(in *Intents) **Ingress { return &in.Ingress }, name: func(Ingress) string { return IngressName },
		normal: Ingress.WithDefaults, plain: Ingress.withoutDefaults, blank: func(Ingress) Ingress { return Ingress{} }, check: Ingress.problems,
	},
}

// kindOf describes the declarations of type T.
type kindOf[T any] struct {
	kind string // as in Change
	path string // of the list in JSON
	// Intents has a list of them, or at most one.
	list func(*Intents) *[]T
	only func(*Intents) **T
	name func(T) string

	normal, plain func(T) T // fill the defaults, and clear them
	blank         func(T) T // keeps what a Change of a new one does not show
	check         func(T) []Problem
}

func (k kindOf[T]) all(in *Intents) []T {
	if k.only != nil {
		return listed(*k.only(in))
	}
	return *k.list(in)
}

func (k kindOf[T]) count(in *Intents) int { return len(k.all(in)) }

func (k kindOf[T]) names(in *Intents, yield func(kind, name string) bool) bool {
	return !slices.ContainsFunc(k.all(in), func(v T) bool { return !yield(k.kind, k.name(v)) })
}

func (k kindOf[T]) normalize(in *Intents) { k.change(in, k.normal) }
func (k kindOf[T]) simplify(in *Intents)  { k.change(in, k.plain) }

func (k kindOf[T]) change(in *Intents, f func(T) T) {
	if k.only != nil {
		*k.only(in) = mapped(*k.only(in), f)
	} else {
		*k.list(in) = each(*k.list(in), f)
	}
}

// each returns a new list with the results of f.
func each[T any](list []T, f func(T) T) []T {
	list = slices.Clone(list)
	for i := range list {
		list[i] = f(list[i])
	}
	return list
}

func (k kindOf[T]) diff(old, new *Intents) []Change {
	return diffNamed(k.kind, each(k.all(old), k.normal), each(k.all(new), k.normal), k.name, func(v T) T { return k.normal(k.blank(v)) })
}

// problems validates each declaration, and finds duplicate names.
func (k kindOf[T]) problems(in *Intents) (out []Problem) {
	if k.check == nil {
		return nil
	}
	seen := map[string]bool{}
	for i, v := range k.all(in) {
		name, at := k.name(v), k.kind
		if CheckName(name) != nil {
			at = index(k.path, i)
		} else if k.only == nil {
			at += "." + name
		}
		out = append(out, prefixed(at, k.check(v))...)
		if seen[name] && name != "" {
			out = append(out, Problem{index(k.path, i) + ".name", quote(name) + " is declared twice"})
		}
		seen[name] = true
	}
	return out
}

// Names yields the kind and the name of each declaration, as a Change has them.
func (in Intents) Names() iter.Seq2[string, string] {
	return func(yield func(kind, name string) bool) {
		for _, k := range kinds {
			if !k.names(&in, yield) {
				return
			}
		}
	}
}

// most returns the number of declarations of the kind that has the most.
func (in Intents) most() (n int) {
	for _, k := range kinds {
		n = max(n, k.count(&in))
	}
	return n
}
