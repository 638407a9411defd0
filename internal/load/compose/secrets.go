package compose

import (
	"bytes"
	"cmp"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/lazyregexp"
	"github.com/ganglion-mesh/ganglion/internal/lib/passwords"
	"github.com/ganglion-mesh/ganglion/internal/load/compose/model"
	"github.com/ganglion-mesh/ganglion/internal/spec/naming"
)

// beforePassword matches text that ends just before a password, such as "password=" or "://user:".
var beforePassword = lazyregexp.New(`(?i)(://[^/@\s:]*:|(password|pass|pwd|token|secret|key)[= ]["']?)$`)

// secretName returns the mesh-wide name for a secret of the project. It avoids names that belong to another project, and
// names that the callback reports as holding a different value.
func (p *project) secretName(label string, hasOtherValue func(name string) bool) string {
	return naming.FreeMeshName(p.Set, label, func(name string) bool {
		set, exists := p.SecretSets[name]
		return exists && set != p.Set || hasOtherValue(name)
	})
}

// findPasswords walks the YAML tree and records in p.passwords each interpolated value that looks like a password.
// previousArg is the preceding command-line option, if any, so that "--password $X" is recognized.
func (p *project) findPasswords(n *model.Node, previousArg string) {
	for _, part := range n.Parts {
		if part.Variable != "" && part.Text != "" && !p.passwords[part] &&
			(part.Text == ReuseSecretMarker || passwords.InVariable(part.Variable, part.Text) ||
				passwords.InVariable(n.Key, part.Text) || beforePassword().MatchString(previousArg[max(0, len(previousArg)-200):])) {
			put(&p.passwords, part, true)
		}
		previousArg += part.Text
	}
	previousArg = ""
	for _, child := range n.All() {
		p.findPasswords(child, previousArg)
		if previousArg = ""; strings.HasPrefix(child.Text, "-") && child.Key == "" {
			previousArg = child.Text + " "
		}
	}
}

func (p *project) hasPassword(n *model.Node) bool {
	return slices.ContainsFunc(n.Parts, func(part model.TextSegment) bool { return p.passwords[part] })
}

// markPasswordLines records which source lines contain a password, so that warnings about those lines do not print it. The
// lines of the enclosing keys within the service are recorded too. It reports whether the node contains a password.
func (p *project) markPasswordLines(n *model.Node, depth int) (found bool) {
	found = p.hasPassword(n) || passwords.InText(n.Text)
	for _, child := range n.All() {
		found = p.markPasswordLines(child, depth+1) || found
	}
	if found && depth > 2 {
		put(&p.secretLines, n.Pos, true)
	}
	return found
}

// inlinesPasswords reports whether passwords are written into the printed HCL, and not stored as secrets of the mesh.
func (p *project) inlinesPasswords() bool { return p.Secrets && !p.Direct }

// textWithSecrets converts the text of a command word, a variable or a file. Each password in it is replaced by the
// placeholder of a secret.
func (s *service) textWithSecrets(n *model.Node) string {
	if len(n.Parts) == 0 || s.project.inlinesPasswords() {
		return intent.Literal(n.Text)
	}
	var out, text strings.Builder // text collects the literal parts since the last password
	for _, part := range n.Parts {
		if !s.project.passwords[part] {
			text.WriteString(part.Text)
			continue
		}
		out.WriteString(intent.Literal(text.String()) + s.addProjectSecret(n.Pos, part.Variable, []byte(part.Text)))
		text.Reset()
	}
	return out.String() + intent.Literal(text.String())
}

// addProjectSecret stores value as a secret of the project, declares the secret in the app, and returns the placeholder
// of its value.
func (s *service) addProjectSecret(pos model.Pos, label string, value []byte) string {
	p := s.project
	hasOtherValue := func(name string) bool {
		had, ok := p.secrets[name]
		return ok && !bytes.Equal(had, value)
	}
	deployed := p.secretOfVariable(s.deployed, label)
	if string(value) == ReuseSecretMarker {
		return s.useSecret(pos, cmp.Or(deployed, p.secretName(label, func(string) bool { return false })))
	}

	// Two services may give one variable different values in their env files. The second secret then gets the service's name
	// as a prefix.
	name := p.secretName(label, hasOtherValue)
	if hasOtherValue(naming.Sanitize(p.Set+"-"+label)) || p.keepsDeployedSecret(label) && name != deployed {
		name = p.secretName(s.source.Key+"-"+label, hasOtherValue)
	}
	p.secrets[name] = value
	return s.useSecret(pos, name)
}

// useSecret declares a secret of the mesh, and returns the placeholder of its value.
func (s *service) useSecret(pos model.Pos, name string) string {
	if _, has := s.app.Secrets[name]; !has {
		if err := s.updateAppIfValid(func(a *intent.App) { put(&a.Secrets, name, intent.Secret{}) }); err != nil {
			s.reportFatal(pos, "secret %s: %s", name, firstReason(err))
			return Blank
		}
	}
	return intent.SecretValue(name)
}

// addPasswordWarnings tells the user how passwords were handled. If the printed HCL refers to secrets, it lists those that must be
// set before applying. If passwords were left in plain text, it warns of that.
func (p *project) addPasswordWarnings() {
	switch {
	case !p.Direct && len(p.secrets) > 0:
		p.addFinding(finding{}, "before apply, set these secrets with ganglion secret set NAME: %s", strings.Join(slices.Sorted(maps.Keys(p.secrets)), ", "))
	case !p.inlinesPasswords() || len(p.passwords) == 0:
	case p.Direct:
		p.addFinding(finding{}, "passwords are part of the apps, so plan and apply may print them; apply --convert makes them secrets")
	default:
		p.addFinding(finding{}, "the HCL holds passwords; remove them before you share it")
	}
}

// readSecrets converts the Compose key "secrets" of a service. Each value is stored as a secret of the mesh, and appears in
// the container as a file, by default in /run/secrets.
func readSecrets(s *service, list *model.Node) {
	for _, n := range list.All() {
		name := n.Get("source").String()
		if content, ok := secretContent(s, n.Pos, name); ok {
			addFile(s, n, "secrets", "/run/secrets", intent.File{Content: content})
		}
	}
}

func secretContent(s *service, pos model.Pos, name string) (string, bool) {
	p, declared := s.project, s.project.model.Root.Get("secrets", name)
	value := []byte(declared.Get("content").String())
	switch file := declared.Get("file").String(); {
	case declared.Get("external").True():
		name = naming.Sanitize(cmp.Or(declared.Get("name").String(), name))
		if _, exists := p.SecretSets[name]; !exists && p.SecretSets != nil {
			s.reportFatal(pos, "the external secret %s does not exist; run: ganglion secret set %[1]s", name)
		}
		return s.useSecret(pos, name), true
	case file != "":
		var err error
		if value, err = p.ReadFile(p.localPath(file)); err != nil {
			s.reportFatal(pos, "read the file %s of secret %s: %v", quote(file), quote(name), err)
			return "", false
		}
	case declared.Get("content") == nil:
		s.reportFatal(pos, "secret %s has no value; give it a file, or set the variable of its environment", quote(name))
		return "", false
	}

	if len(value) == 0 {
		return "", true
	}
	return s.addProjectSecret(pos, name, value), true
}

// readConfigs converts each config of a service to a file.
func readConfigs(s *service, list *model.Node) {
	for _, n := range list.All() {
		name := n.Get("source").String()
		switch declared := s.project.model.Root.Get("configs", name); {
		case declared.Get("file") != nil:
			source := s.project.localPath(declared.Get("file").Text)
			if _, err := s.project.Examine(source); err != nil {
				s.reportFatal(n.Pos, "read the file %s of config %s: %v", quote(source), quote(name), err)
			}
			addFile(s, n, "configs", "/", intent.File{Source: source})
		case declared.Get("content") != nil:
			addFile(s, n, "configs", "/", intent.File{Content: s.textWithSecrets(declared.Get("content"))})
		default:
			s.reportDifference(n.Pos, "configs", "config %s cannot be honoured: the mesh has no external configs; give it a file or a content", quote(name))
		}
	}
}

// addFile declares the file of a secret or a config. dir is the directory of a relative target.
func addFile(s *service, n *model.Node, key, dir string, f intent.File) {
	target := cmp.Or(n.Get("target").String(), n.Get("source").String())
	if !path.IsAbs(target) {
		target = path.Join(dir, target)
	}
	f.Mode, f.Owner = fileMode(n.Get("mode").String()), n.Get("uid").String()
	if gid := n.Get("gid").String(); gid != "" {
		f.Owner = cmp.Or(f.Owner, "0") + ":" + gid
	}
	s.updateAppOrReportKey(n.Pos, key, func(a *intent.App) { put(&a.Files, path.Clean(target), f) })
}
