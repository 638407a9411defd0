package model

import (
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// finish applies the profiles and the defaults to the merged files, and checks their references.
func (l *loader) finish(p *Project, vars lookup) {
	p.Root.remove("name")
	p.Root.remove("version")
	p.prune(p.Root, schema(), "", nil)
	services := p.Root.Get("services")
	if services.Empty() {
		l.failNoServices(p)
		return
	}

	profiles := l.input.Profiles
	if len(profiles) == 0 {
		profiles = textfile.SplitList(vars.text("COMPOSE_PROFILES"))
	}
	p.Profiles = profiles
	activeProfiles := map[string]bool{}
	for _, name := range profiles {
		activeProfiles[name] = true
	}

	c := referenceChecker{loader: l, project: p, all: services.entriesByKey(), declared: map[string]map[string]*Node{}}
	for _, section := range resourceSections() {
		c.declared[section] = p.Root.Get(section).entriesByKey()
	}

	// Complete each service, and move those that no active profile enables to Inactive.
	services.Entries = slices.DeleteFunc(services.Entries, func(s *Node) bool {
		if addServiceDefaults(s); s.Get("networks", "default") != nil {
			c.declare("networks", "default", s.Pos)
		}
		wanted := s.Get("profiles").All()
		if len(wanted) == 0 || activeProfiles["*"] || slices.ContainsFunc(wanted, func(n *Node) bool { return activeProfiles[n.Text] }) {
			return false
		}
		p.Inactive = append(p.Inactive, s)
		return true
	})

	c.active = services.entriesByKey()
	for _, s := range services.Entries {
		l.mergeEnvAndLabelFiles(s, vars)
		c.checkService(s)
	}

	done := map[*Node]bool{}
	for _, s := range services.Entries {
		c.checkAcyclic(s, done)
	}

	// Networks, volumes, secrets and configs get their default names.
	for _, section := range resourceSections() {
		for _, r := range p.Root.Get(section).All() {
			if r.Get("external").True() {
				r.setDefault("name", r.Key)
			}
			r.setDefault("name", p.Name+"_"+r.Key)
		}
	}
}

func resourceSections() []string { return []string{"networks", "volumes", "secrets", "configs"} }

func (l *loader) failNoServices(p *Project) {
	for _, u := range p.Unknown {
		if u.Near == "services" {
			l.fail(u.Pos, "the file has no services; did you mean services for %s?", u.Path)
		}
	}
	l.fail(Pos{File: path.Clean(p.Files[0])}, "the file has no services; put them below the key services")
}

// addServiceDefaults adds the defaults of a service, and the dependencies that other keys imply.
func addServiceDefaults(s *Node) {
	if build := s.Get("build"); build != nil {
		if build.Get("dockerfile_inline") == nil {
			build.setDefault("dockerfile", "Dockerfile")
		}
		if args := build.Get("args"); args != nil {
			args.Entries = slices.DeleteFunc(args.Entries, func(e *Node) bool { return e.Null })
		}
	}
	if s.Get("network_mode") == nil && s.Get("provider") == nil && s.Get("networks").Empty() {
		s.ensureEntry("networks").add("default", &Node{Pos: s.Pos, Null: true})
	}
	if policy := s.Get("pull_policy"); policy.String() == "if_not_present" {
		policy.setText("missing")
	}

	for _, section := range []string{"secrets", "configs"} {
		for _, item := range s.Get(section).All() {
			at := fileTarget(item, section)
			item.remove("target")
			item.setDefault("target", at)
		}
	}
	for _, e := range slices.Concat(s.Get("labels").All(), s.Get("deploy", "labels").All(), s.Get("sysctls").All()) {
		e.Scalar, e.Null = true, false
	}

	// links, volumes_from and namespaces shared with "service:NAME" imply depends_on.
	known := s.Get("depends_on").entriesByKey()
	imply := func(name *Node, restart bool) {
		if known[name.Text] == nil {
			known[name.Text] = s.ensureEntry("depends_on").add(name.Text, &Node{Pos: name.Pos, maskedKey: name.textWithVariablesMasked()})
			if restart {
				known[name.Text].setDefault("restart", "true")
			}
		}
	}
	for _, link := range s.Get("links").All() {
		name, _ := link.cut(":")
		imply(name, true)
	}
	for _, key := range []string{"network_mode", "ipc", "pid", "uts", "cgroup"} {
		if mode := s.Get(key); strings.HasPrefix(mode.String(), "service:") {
			_, name := mode.cut(":")
			imply(name, true)
		}
	}
	for _, from := range s.Get("volumes_from").All() {
		if name, _ := from.cut(":"); !strings.HasPrefix(from.Text, "container:") {
			imply(name, false)
		}
	}

	for _, dependency := range known {
		addDependencyDefaults(dependency)
	}
}

// mergeEnvAndLabelFiles merges a service's env_file into environment, and its label_file into labels.
func (l *loader) mergeEnvAndLabelFiles(s *Node, vars lookup) {
	var env, labels []envFile
	for _, f := range s.remove("env_file").All() {
		format := f.Get("format")
		if format.String() != "" && format.Text != "raw" {
			l.fail(format.Pos, "env_file has the format %s; write raw, or remove the key", format.quoted())
		}
		env = append(env, envFile{
			pos: f.Pos, path: path.Clean(f.Get("path").String()),
			optional: f.Get("required").String() == "false", raw: format.String() == "raw",
		})
	}
	for _, f := range s.remove("label_file").All() {
		labels = append(labels, envFile{pos: f.Pos, path: path.Clean(f.Text)})
	}

	underlay := func(key string, entries []*Node) {
		if len(entries) > 0 {
			n := s.ensureEntry(key)
			n.Entries = deduplicate(append(entries, n.Entries...), keyOf)
		}
	}
	underlay("environment", l.evalEnvFiles(env, vars.orElse(lookupIn(s.Get("environment").entriesByKey()))))
	underlay("labels", l.evalEnvFiles(labels, lookupIn(nil)))
}

// referenceChecker checks the networks, volumes, secrets, configs and services that the active services refer to.
type referenceChecker struct {
	*loader
	project     *Project
	all, active map[string]*Node
	declared    map[string]map[string]*Node // top-level networks, volumes, secrets and configs, by section and name
}

func (c *referenceChecker) declare(section, name string, at Pos) {
	if c.declared[section][name] == nil {
		c.declared[section][name] = c.project.Root.ensureEntry(section).add(name, &Node{Pos: at})
	}
}

func (c *referenceChecker) checkService(s *Node) {
	if s.Get("image").String() == "" && s.Get("build") == nil && s.Get("provider") == nil {
		c.failNoImage(s)
	}
	if mode := s.Get("network_mode"); mode.String() != "" && !s.Get("networks").Empty() {
		c.fail(mode.Pos, "service %s has both network_mode and networks; remove one", s.displayKey())
	}
	if test := s.Get("healthcheck", "test"); !test.Empty() && !slices.Contains([]string{"CMD", "CMD-SHELL", "NONE"}, test.Items[0].Text) {
		c.fail(test.Pos, "healthcheck.test of service %s is a list; begin it with CMD, CMD-SHELL or NONE", s.displayKey())
	}

	for _, network := range s.Get("networks").All() {
		if c.declared["networks"][network.Key] == nil {
			c.fail(network.Pos, "service %s uses the network %s, which is not declared; add it to the top-level networks", s.displayKey(), network.displayKey())
		}
	}
	for _, v := range s.Get("volumes").All() {
		if name := v.Get("source"); v.Get("type").Text == "volume" && name.String() != "" && c.declared["volumes"][name.Text] == nil {
			c.warn(v.Pos, "the volume %s is not declared, which Compose refuses; add it to the top-level volumes", name.quoted())
			c.declare("volumes", name.Text, v.Pos)
		}
	}

	for _, section := range []string{"secrets", "configs"} {
		for _, item := range s.Get(section).All() {
			c.checkFileReference(s, item.ensureEntry("source"), section)
		}
	}
	if dependencies := s.Get("depends_on"); dependencies != nil {
		dependencies.Entries = slices.DeleteFunc(dependencies.Entries, func(e *Node) bool { return !c.checkDependency(s, e) })
	}
}

func (c *referenceChecker) failNoImage(s *Node) {
	for _, u := range c.project.Unknown {
		if u.Service == s.Key && (u.Near == "image" || u.Near == "build" || u.Near == "extends") {
			c.fail(u.Pos, "service %s has no image; did you mean %s for %s?", s.displayKey(), u.Near, u.Path)
		}
	}
	c.fail(s.Pos, "service %s has no image; add image or build, and set each variable in them", s.displayKey())
}

// checkFileReference checks the secret or config that a service names.
func (c *referenceChecker) checkFileReference(s, name *Node, section string) {
	switch r := c.declared[section][name.Text]; {
	case r == nil:
		c.fail(name.Pos, "service %s uses %s, which is not declared; add it to the top-level %s", s.displayKey(), name.quoted(), section)
	case r.Get("external").True(), r.Get("driver") != nil:
	case r.Get("file") != nil && r.Get("content") != nil:
		c.fail(r.Pos, "%s.%s has more than one source; keep one of file, environment and content", section, r.displayKey())
	case r.Get("file") != nil, r.Get("content") != nil:
	case r.Get("environment") != nil:
		c.fail(r.Pos, "%s.%s needs the variable %s; set it in .env or in the environment", section, r.displayKey(), r.Get("environment").textWithVariablesMasked())
	default:
		c.fail(r.Pos, "%s.%s has no source; add file or environment", section, r.displayKey())
	}
}

// checkDependency checks an entry of depends_on, and reports whether the service that it names is active.
func (c *referenceChecker) checkDependency(s, e *Node) bool {
	conditions := []string{"service_started", "service_healthy", "service_completed_successfully"}
	switch condition := e.Get("condition"); {
	case c.err != nil:
	case !slices.Contains(conditions, condition.Text):
		c.fail(condition.Pos, "the condition %s is invalid; write one of %s", condition.quoted(), strings.Join(conditions, ", "))
	case c.active[e.Key] != nil:
		return true
	case c.all[e.Key] == nil:
		remedy := "add the service, or remove the dependency"
		if near := syntax.Nearest(e.Key, slices.Sorted(maps.Keys(c.all))); near != "" {
			remedy = "did you mean " + clip.Quoted(near) + "?"
		}
		c.fail(e.Pos, "service %s depends on %s, which the project does not have; %s", s.displayKey(), e.displayKey(), remedy)
	case e.Get("required").True():
		c.fail(e.Pos, "service %s depends on %s, which no active profile turns on; turn on the profile %s with COMPOSE_PROFILES, or add required: false",
			s.displayKey(), e.displayKey(), c.all[e.Key].Get("profiles").Items[0].quoted())
	}
	return false
}

// checkAcyclic reports an error if the service is in a depends_on cycle. The map holds the state of the depth-first search:
// false while a service is being visited, true once it is finished.
func (c *referenceChecker) checkAcyclic(s *Node, done map[*Node]bool) {
	if finished, seen := done[s]; seen {
		if !finished {
			c.fail(s.Get("depends_on").Pos, "service %s depends on itself, directly or through others; remove one dependency", s.displayKey())
		}
		return
	}
	done[s] = false
	for _, e := range s.Get("depends_on").All() {
		c.checkAcyclic(c.active[e.Key], done)
	}
	done[s] = true
}
