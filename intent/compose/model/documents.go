package model

import (
	"path"
	"slices"
	"strings"
)

// scope is the setting in which a file is read. An included project has a scope of its own.
type scope struct {
	dir       string // of relative paths
	vars      lookup
	including []string // the files that lead here
}

// document is one YAML document in the long syntax.
type document struct {
	*loader
	scope
	root   *Node
	resets *Node  // the keys that lead to !reset and !override
	where  string // the value that lengthen is at
}

// open interpolates a parsed document and rewrites it to the long syntax.
func (l *loader) open(root *Node, s scope) *document {
	d := &document{loader: l, scope: s, root: root, resets: takeResets(root)}
	l.interpolate(root, s.vars)
	d.lengthen(root, schema(), "")
	return d
}

// takeResets removes the entries with !reset from n. It returns a tree whose leaves are those and
// the entries with !override.
func takeResets(n *Node) *Node {
	resets := &Node{}
	n.Entries = slices.DeleteFunc(n.Entries, func(e *Node) bool {
		if inner := takeResets(e); e.tag == "!reset" || e.tag == "!override" {
			resets.add(e.Key, &Node{})
		} else if !inner.Empty() {
			resets.add(e.Key, inner)
		}
		return e.tag == "!reset"
	})
	return resets
}

// reset removes the leaves of resets from n, and returns n.
func reset(n, resets *Node) *Node {
	if byKey := resets.index(); len(byKey) > 0 {
		n.Entries = slices.DeleteFunc(n.Entries, func(e *Node) bool {
			inner := byKey[e.Key]
			reset(e, inner)
			return inner != nil && inner.Empty()
		})
	}
	return n
}

// project merges documents, with their include and extends.
func (l *loader) project(docs []*Node, s scope) *Node {
	root := &Node{}
	for _, parsed := range docs {
		d := l.open(parsed, s)
		for _, include := range d.root.remove("include").All() {
			if l.err == nil {
				d.root = merge(reset(d.include(include), d.resets), d.root, schema())
			}
		}
		bases := &bases{here: d, services: d.root.Get("services").index(), others: map[string]*bases{}}
		for _, service := range d.root.Get("services").All() {
			bases.extend(service, 0)
		}
		// Each merge passes over the whole project.
		if !l.spend(d.root.Pos, 0, l.nodes/10) {
			return root
		}
		root = merge(reset(root, d.resets), d.root, schema())
	}
	if l.err == nil {
		l.inherit(root, s)
	}
	return root
}

// inherit fills in the values that a project takes from its own directory and variables.
func (l *loader) inherit(root *Node, s scope) {
	fill := func(n *Node, variable string) {
		if value, set := s.vars(variable); set {
			n.become(joined(n.Pos, value))
			l.spend(n.Pos, len(value), len(n.Text))
		}
	}
	for _, service := range root.Get("services").All() {
		if build := service.Get("build"); build != nil && !build.Null {
			build.assume("context", within(s.dir, "."))
		}
		for _, e := range slices.Concat(service.Get("environment").All(), service.Get("build", "args").All()) {
			if e.Null {
				fill(e, e.Key)
			}
		}
	}
	for _, file := range slices.Concat(root.Get("secrets").All(), root.Get("configs").All()) {
		if variable := file.Get("environment"); !variable.Empty() && file.Get("content") == nil {
			fill(file.add("content", &Node{Pos: variable.Pos, Null: true}), variable.Text)
		}
	}
}

// include loads the project of an item of include.
func (d *document) include(item *Node) *Node {
	files := item.Get("path").All()
	if len(files) == 0 {
		d.fail(item.Pos, "include has an item without a path; add the path of a Compose file")
		return &Node{}
	}
	s := scope{dir: d.directoryOf(files[0].Text), including: append(slices.Clip(d.including), files[0].Text)}
	if dir := item.Get("project_directory").String(); dir != "" {
		s.dir = d.directoryOf(dir + "/.env")
	}
	var env []envFile
	for _, file := range item.Get("env_file").All() {
		env = append(env, envFile{at: file.Pos, path: path.Clean(file.Text)})
	}
	if env == nil {
		env = []envFile{{at: item.Pos, path: path.Join(s.dir, ".env"), optional: true}}
	}
	s.vars = d.withFiles(d.vars, env)
	var docs []*Node
	for _, file := range files {
		again := slices.ContainsFunc(d.including, func(outer string) bool { return path.Clean(outer) == path.Clean(file.Text) })
		if again || len(d.including) > maxDepth {
			d.fail(file.Pos, "include leads back to %s; remove the cycle", file.quoted())
		} else if strings.Contains(file.Text, ":/") || strings.Contains(file.Text, "git@") {
			d.fail(file.Pos, "include names a remote project; download it, and include its Compose file")
		}
		docs = append(docs, d.documents(file.Pos, file.Text)...)
	}
	root := d.project(docs, s)
	root.Entries = slices.DeleteFunc(root.Entries, func(e *Node) bool { return e.Key == "name" || strings.HasPrefix(e.Key, "x-") && !meansExtension(e.Key) })
	return root
}

// bases holds the services that extends can name in one file.
type bases struct {
	here     *document
	services map[string]*Node
	others   map[string]*bases // by path; shared
}

// extend merges a service of b into a copy of the service that it extends.
func (b *bases) extend(service *Node, depth int) {
	d, extends := b.here, service.Get("extends")
	if extends.Empty() || d.err != nil {
		return
	}
	from, name := b, extends.ensure("service")
	if file := extends.Get("file"); file.String() != "" {
		from = b.file(file)
	}
	switch base := from.services[name.Text]; {
	case base == nil:
		d.fail(extends.Pos, "service %s extends %s, which its file does not have; correct the name, or add file", service.name(), name.quoted())
	case depth > maxDepth:
		d.fail(extends.Pos, "service %s extends itself, or a chain of more than %d services; remove the cycle", service.name(), maxDepth)
	default:
		if from.extend(base, depth+1); d.err == nil {
			service.remove("extends")
			inherited := reset(d.clone(base), d.resets.Get("services", service.Key))
			service.become(merge(inherited, service.detach(), schema().fields["services"].each))
		}
	}
}

// file reads the services of another file once. Their paths are relative to that file.
func (b *bases) file(name *Node) *bases {
	if known := b.others[name.Text]; known != nil {
		return known
	}
	d, root := b.here, &Node{}
	other := &bases{here: d, others: b.others}
	for _, parsed := range d.documents(name.Pos, name.Text) {
		other.here = d.open(parsed, scope{dir: d.directoryOf(name.Text), vars: d.vars})
		if d.spend(name.Pos, 0, d.nodes/10) {
			root = merge(reset(root, other.here.resets), other.here.root, schema())
		}
	}
	other.services, b.others[name.Text] = root.Get("services").index(), other
	return other
}
