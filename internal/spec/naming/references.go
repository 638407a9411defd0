package naming

import (
	"maps"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/spec/expr"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// Kind is the kind of object that a Reference names.
type Kind string

// The kinds of a Reference.
const (
	App    Kind = "app"
	Secret Kind = "secret"
	Sense  Kind = "sense"
	Rule   Kind = "reflex"
)

// Reference is one place at which a declaration names an app, a secret, a sense or a rule.
type Reference struct {
	Kind Kind
	Name string // as written: NAME, PROJECT/NAME or /NAME; in a rule or a sense also a pattern
	Path string // the field, as in intent.Problem
	// Required is set if the app that has the reference cannot run without the app that it names.
	Required bool
	// Shared is set in a backup target and in the ingress, which are the same for all projects.
	Shared bool
}

// Rename returns the name that replaces a reference.
type Rename func(Reference) string

// rewriter replaces the references below one field. Its methods modify no map or list of their arguments.
type rewriter struct {
	rename           Rename
	path             string
	required, shared bool
}

func (w rewriter) at(field string) rewriter {
	w.path = strings.TrimPrefix(w.path+"."+field, ".")
	return w
}

func (w rewriter) name(kind Kind, name string) string {
	if name == "" {
		return ""
	}
	return w.rename(Reference{kind, name, w.path, w.required, w.shared})
}

func (w rewriter) appName(name string) string    { return w.name(App, name) }
func (w rewriter) secretName(name string) string { return w.name(Secret, name) }
func (w rewriter) senseName(name string) string  { return w.name(Sense, name) }

// rewriteReferences returns the declarations with each reference replaced. Their own names stay.
func rewriteReferences(in intent.Intents, rename Rename) intent.Intents {
	w, shared := rewriter{rename: rename}, rewriter{rename: rename, shared: true}
	in.Apps = mapList(in.Apps, func(a intent.App) intent.App { return w.at("app." + a.Name).app(a) })
	in.Reflexes = mapList(in.Reflexes, w.rule)
	in.Senses = mapList(in.Senses, func(s intent.Sense) intent.Sense {
		s.Events = mapList(s.Events, w.at("sense."+s.Name+".events").eventPattern)
		return s
	})
	in.Notifies = mapList(in.Notifies, func(n intent.Notify) intent.Notify {
		secret := w.at("notify." + n.Name).secretName
		n.URLSecret, n.HeadersSecret = secret(n.URLSecret), secret(n.HeadersSecret)
		return n
	})

	in.BackupTargets = mapList(in.BackupTargets, func(t intent.BackupTarget) intent.BackupTarget {
		secret := shared.at("backup_target." + t.Name).secretName
		t.Password, t.SSHKey, t.Secrets = secret(t.Password), secret(t.SSHKey), mapValues(t.Secrets, secret)
		return t
	})
	if in.Ingress != nil && in.Ingress.DNSHook != nil {
		ingress, hook := *in.Ingress, *in.Ingress.DNSHook
		hook.Secrets = mapValues(hook.Secrets, shared.at("ingress.dns_hook").secretName)
		ingress.DNSHook, in.Ingress = &hook, &ingress
	}
	return in
}

func (w rewriter) app(a intent.App) intent.App {
	a.Place.Avoid = mapList(a.Place.Avoid, w.at("place.avoid").appName)
	a.Reflexes = mapList(a.Reflexes, w.rule)

	w.required = true
	a.After, a.Place.With = mapList(a.After, w.at("after").appName), mapList(a.Place.With, w.at("place.with").appName)
	if owner := a.Run.NetworkApp(); owner != "" {
		a.Run.Network = intent.NetworkOfApp + w.at("run.network").appName(owner)
	}
	a.Volumes = mapValues(a.Volumes, func(v intent.Volume) intent.Volume {
		lender, _, _ := strings.Cut(v.From, ":")
		v.From = w.at("volumes").appName(lender) + v.From[len(lender):]
		return v
	})
	a.Routes = mapList(a.Routes, func(r intent.Route) intent.Route {
		if r.Secret() != "" {
			r.TLS = w.at("routes").secretName(r.TLS)
		}
		return r
	})

	secrets, newNames := maps.Clone(a.Secrets), map[string]string{}
	clear(secrets)
	for _, name := range slices.Sorted(maps.Keys(a.Secrets)) {
		newName := name // the name of a certificate is only that of its file
		if a.Secrets[name].Certificate == "" || strings.Contains(name, "/") {
			newName = w.at("secrets").secretName(name)
		}
		secrets[newName], newNames[name] = a.Secrets[name], newName
	}
	a.Secrets = secrets
	return w.placeholdersOfApp(a, newNames)
}

// placeholdersOfApp rewrites each text of an app that may hold placeholders. secrets has the new names of the app's secrets.
func (w rewriter) placeholdersOfApp(a intent.App, secrets map[string]string) intent.App {
	in := func(field string) func(string) string {
		return func(text string) string { return w.at(field).placeholders(text, secrets) }
	}
	a.Run.Command, a.Run.Before = mapList(a.Run.Command, in("run.command")), mapList(a.Run.Before, in("run.before"))
	a.Run.Args, a.Run.Env = mapList(a.Run.Args, in("run.args")), mapValues(a.Run.Env, in("run.env"))
	a.Files = mapValues(a.Files, func(f intent.File) intent.File {
		f.Content = in("files")(f.Content)
		return f
	})
	a.Checks = mapList(a.Checks, func(c intent.Check) intent.Check {
		rewrite := in("checks")
		c.Path, c.Headers, c.Command = rewrite(c.Path), mapValues(c.Headers, rewrite), mapList(c.Command, rewrite)
		return c
	})
	return a
}

func (w rewriter) placeholders(text string, secrets map[string]string) string {
	if !strings.Contains(text, "${") {
		return text
	}
	parts := strings.Split(text, "${") // an escaped one, syntax.LiteralOpen, is followed by "$"
	for i, part := range parts {
		end := strings.IndexByte(part, '}')
		if i == 0 || end < 0 {
			continue
		}
		root, rest, _ := strings.Cut(part[:end], ".")
		name, _, _ := strings.Cut(rest, ".")
		switch newName, declared := secrets[name]; {
		case root+"." == syntax.AppPlaceholder:
			parts[i] = strings.Replace(part, root+"."+name, syntax.AppPlaceholder+w.appName(name), 1)
		case root+"." == syntax.SecretPlaceholder && declared:
			parts[i] = strings.Replace(part, root+"."+name, syntax.SecretPlaceholder+newName, 1)
		}
	}
	return strings.Join(parts, "${")
}

// RewriteRule returns a rule with each reference in its scope, its conditions and its actions replaced.
func RewriteRule(r intent.Reflex, rename Rename) intent.Reflex {
	return rewriter{rename: rename}.rule(r)
}

func (w rewriter) rule(r intent.Reflex) intent.Reflex {
	w = w.at("reflex." + r.Name)
	switch kind, target, _ := strings.Cut(r.Scope, ":"); {
	case target == "":
	case kind == "app" || kind == "copy":
		r.Scope = kind + ":" + w.at("scope").appOrCopy(target)
	case kind == "sense":
		r.Scope = kind + ":" + w.at("scope").senseName(target)
	}

	r.When, r.Clear = expr.RenameSenses(r.When, w.at("when").senseName), expr.RenameSenses(r.Clear, w.at("clear").senseName)
	r.Act = mapList(r.Act, func(a intent.Action) intent.Action {
		if _, onUnit := a.Unit(); !onUnit && (a.CanActOnUnit() || a.Op == "evict") {
			a.Target = w.at("act").appOrCopy(a.Target)
		}
		return a
	})
	return r
}

// appOrCopy rewrites the app in APP or APP/COPY. COPY is a number, or a pattern of one.
func (w rewriter) appOrCopy(target string) string {
	if i := strings.LastIndex(target, "/"); i > 0 && strings.Trim(target[i+1:], "0123456789*") == "" {
		return w.appName(target[:i]) + target[i:]
	}
	return w.appName(target)
}

// eventAreas has the kind of object that the second token of a subject names, by the first token.
var eventAreas = map[string]Kind{"app": App, "rollout": App, "intent": App, "reflex": Rule}

func (w rewriter) eventPattern(pattern string) string {
	tokens := strings.Split(pattern, ".")
	if kind, ok := eventAreas[tokens[0]]; ok && len(tokens) > 1 {
		tokens[1] = w.name(kind, tokens[1])
	}
	return strings.Join(tokens, ".")
}

func mapList[T any](list []T, change func(T) T) []T {
	list = slices.Clone(list)
	for i := range list {
		list[i] = change(list[i])
	}
	return list
}

func mapValues[V any](m map[string]V, change func(V) V) map[string]V {
	m = maps.Clone(m)
	for _, key := range slices.Sorted(maps.Keys(m)) {
		m[key] = change(m[key])
	}
	return m
}
