package model

import (
	"path"
	"slices"
	"strings"
)

// scope holds the directory and the variables with which a Compose file is read. An included project has a scope of its own.
type scope struct {
	dir       string // the base of relative paths
	vars      lookup
	including []string // the chain of files that include this one, to detect cycles
}

// document is one YAML document in the long syntax.
type document struct {
	*loader
	scope
	root        *Node
	resets      *Node  // a tree of the keys that have the YAML tag !reset or !override
	currentPath string // the path of the value that toLongSyntax is processing, for messages
}

// openDocument interpolates a parsed document and rewrites it to the long syntax.
func (l *loader) openDocument(root *Node, s scope) *document {
	d := &document{loader: l, scope: s, root: root, resets: extractResetTags(root)}
	l.interpolateVariables(root, s.vars)
	d.toLongSyntax(root, schema(), "")
	return d
}

// extractResetTags removes the entries tagged !reset from n. It returns a tree whose leaves are the keys tagged !reset or
// !override.
func extractResetTags(n *Node) *Node {
	resets := &Node{}
	n.Entries = slices.DeleteFunc(n.Entries, func(e *Node) bool {
		if inner := extractResetTags(e); e.tag == "!reset" || e.tag == "!override" {
			resets.add(e.Key, &Node{})
		} else if !inner.Empty() {
			resets.add(e.Key, inner)
		}
		return e.tag == "!reset"
	})
	return resets
}

// applyResets deletes from the node each key that a later file tags with !reset or !override, and returns the node. The
// tagged keys come from extractResetTags.
func applyResets(n, resets *Node) *Node {
	if byKey := resets.entriesByKey(); len(byKey) > 0 {
		n.Entries = slices.DeleteFunc(n.Entries, func(e *Node) bool {
			inner := byKey[e.Key]
			applyResets(e, inner)
			return inner != nil && inner.Empty()
		})
	}
	return n
}

// mergeDocuments merges the documents of a project in order, after resolving their include and extends keys.
func (l *loader) mergeDocuments(docs []*Node, s scope) *Node {
	root := &Node{}
	for _, parsed := range docs {
		d := l.openDocument(parsed, s)
		for _, include := range d.root.remove("include").All() {
			if l.err == nil {
				d.root = merge(applyResets(d.loadInclude(include), d.resets), d.root, schema())
			}
		}

		bases := &extendsResolver{doc: d, services: d.root.Get("services").entriesByKey(), others: map[string]*extendsResolver{}}
		for _, service := range d.root.Get("services").All() {
			bases.extend(service, 0)
		}
		// A merge takes time in proportion to the whole project. Charge it against the size limits, so that thousands of
		// tiny documents cannot stall the loader.
		if !l.countAgainstSizeLimits(d.root.Pos, 0, l.nodes/10) {
			return root
		}
		root = merge(applyResets(root, d.resets), d.root, schema())
	}

	if l.err == nil {
		l.fillEnvAndBuildContext(root, s)
	}
	return root
}

// fillEnvAndBuildContext fills in the values that depend on the project's own directory and variables: the default build
// context, variables without a value, and secrets and configs from the environment.
func (l *loader) fillEnvAndBuildContext(root *Node, s scope) {
	fill := func(n *Node, variable string) {
		if value, set := s.vars(variable); set {
			n.setValue(joinSegments(n.Pos, value))
			l.countAgainstSizeLimits(n.Pos, len(value), len(n.Text))
		} else {
			l.unset[variable], l.blanks[n.Pos] = true, true
		}
	}

	for _, service := range root.Get("services").All() {
		if build := service.Get("build"); build != nil && !build.Null {
			build.setDefault("context", resolvePath(s.dir, "."))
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

// loadInclude loads the project that one item of the Compose "include" list names.
func (d *document) loadInclude(item *Node) *Node {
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
		env = append(env, envFile{pos: file.Pos, path: path.Clean(file.Text)})
	}
	if env == nil {
		env = []envFile{{pos: item.Pos, path: path.Join(s.dir, ".env"), optional: true}}
	}
	s.vars = d.withEnvFiles(d.vars, env)

	var docs []*Node
	for _, file := range files {
		isCycle := slices.ContainsFunc(d.including, func(outer string) bool { return path.Clean(outer) == path.Clean(file.Text) })
		if isCycle || len(d.including) > maxDepth {
			d.fail(file.Pos, "include leads back to %s; remove the cycle", file.quoted())
		} else if strings.Contains(file.Text, ":/") || strings.Contains(file.Text, "git@") {
			d.fail(file.Pos, "include names a remote project; download it, and include its Compose file")
		}
		docs = append(docs, d.parseFile(file.Pos, file.Text)...)
	}

	root := d.mergeDocuments(docs, s)
	root.Entries = slices.DeleteFunc(root.Entries, func(e *Node) bool {
		return e.Key == "name" || strings.HasPrefix(e.Key, "x-") && !looksLikeGanglionKey(e.Key)
	})
	return root
}

// extendsResolver resolves the Compose key "extends" against the services of one file.
type extendsResolver struct {
	doc      *document
	services map[string]*Node
	others   map[string]*extendsResolver // the resolvers of other files, by path; all resolvers share this map
}

// extend resolves a service's "extends" key, in place. It clones the base service, and then merges the service's own
// settings over the clone.
func (r *extendsResolver) extend(service *Node, depth int) {
	d, extends := r.doc, service.Get("extends")
	if extends.Empty() || d.err != nil {
		return
	}

	from, name := r, extends.ensureEntry("service")
	if file := extends.Get("file"); file.String() != "" {
		from = r.forFile(file)
	}
	switch base := from.services[name.Text]; {
	case base == nil:
		d.fail(extends.Pos, "service %s extends %s, which its file does not have; correct the name, or add file", service.displayKey(), name.quoted())
	case depth > maxDepth:
		d.fail(extends.Pos, "service %s extends itself, or a chain of more than %d services; remove the cycle", service.displayKey(), maxDepth)
	default:
		if from.extend(base, depth+1); d.err == nil {
			service.remove("extends")
			inherited := applyResets(d.cloneNodeWithinLimits(base), d.resets.Get("services", service.Key))
			service.setValue(merge(inherited, service.detach(), schema().fields["services"].element))
		}
	}
}

// forFile returns the resolver for another Compose file, and reads each file only once. The paths in its services are
// relative to that file.
func (r *extendsResolver) forFile(name *Node) *extendsResolver {
	if known := r.others[name.Text]; known != nil {
		return known
	}
	d, root := r.doc, &Node{}
	other := &extendsResolver{doc: d, others: r.others}
	for _, parsed := range d.parseFile(name.Pos, name.Text) {
		other.doc = d.openDocument(parsed, scope{dir: d.directoryOf(name.Text), vars: d.vars})
		if d.countAgainstSizeLimits(name.Pos, 0, d.nodes/10) {
			root = merge(applyResets(root, other.doc.resets), other.doc.root, schema())
		}
	}
	other.services, r.others[name.Text] = root.Get("services").entriesByKey(), other
	return other
}
