package compose

import (
	"cmp"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/lib/lazyregexp"
	"github.com/ganglion-mesh/ganglion/internal/lib/pathtree"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
)

// The values of x-ganglion.as, by which a user chooses what a bind mount is converted to.
const (
	asData   = "data"   // a volume that is not updated from the local files
	asSource = "source" // a volume that is updated from the local files at each apply
	asFile   = "file"   // a file or directory that is deployed with the app, in App.Files
	asBind   = "bind"   // a real bind mount of the host's path
)

// propagateMountOverrides makes mounts of the same path convert in the same way. A user can override how one mount is
// converted, as in x-ganglion: {as: bind}. The override is validated and copied to the other mounts of that path. The choice
// "bind" also applies to its subpaths, so that all mounts see the same files.
func propagateMountOverrides(all []*mount) {
	for _, m := range slices.DeleteFunc(slices.Clone(all), func(m *mount) bool { return m.chosenForm == "" }) {
		switch {
		case !slices.Contains([]string{asData, asSource, asFile, asBind}, m.chosenForm):
			m.service.reportFatal(m.pos, "x-ganglion.as: %s is not data, source, file or bind", quote(m.chosenForm))
		case m.kind != kindBind && m.chosenForm != asData:
			m.service.reportFatal(m.pos, "x-ganglion.as: only a mount of type bind can be a %s; remove the key", m.chosenForm)
		}

		for _, o := range all {
			if o.store == m.store && o.chosenForm != "" && o.chosenForm != m.chosenForm {
				m.service.reportFatal(m.pos, "x-ganglion.as: another mount of %s has another form; choose one", quote(m.source))
			} else if o.store == m.store || m.chosenForm == asBind && pathtree.Within(o.store, m.store) {
				o.chosenForm = cmp.Or(o.chosenForm, m.chosenForm)
			}
		}
	}
}

// settingsPath matches the paths of configuration files, which programs usually only read.
var settingsPath = lazyregexp.New(`/etc/|\.d/|\.(conf|cnf|env)$`)

// becomesSingleFileVolume reports whether a bind-mounted local file should become a volume that holds only that file. If it
// is already deployed as an App.Files entry, it is not converted unless the user asks for that.
func (m *mount) becomesSingleFileVolume(all []*mount) bool {
	s := m.service
	alone := !s.app.PerHost && s.app.Copies() <= 1 && !slices.ContainsFunc(all, func(o *mount) bool { return o != m && o.store == m.store })
	switch _, isFile := s.deployed.Files[m.target]; {
	case m.local.Dir, m.chosenForm == asFile:
	case m.chosenForm == "":
		return alone && m.isWritable() && !isFile && len(s.mounts) <= intent.MaxVolumes/2 &&
			m.local.Mode&0o111 == 0 && !settingsPath().MatchString(m.target)
	case !alone:
		s.reportFatal(m.pos, "x-ganglion.as: several copies cannot share the file %s as a volume; mount its directory, or choose as: bind", quote(m.source))
	default:
		return true
	}
	return false
}

var notInFileNames = lazyregexp.New(`^\W+|[^\w.-]+`)

// singleFileName returns the name of the file in a single-file volume.
func singleFileName(target string) string {
	name := notInFileNames().ReplaceAllString(path.Base(target), "_")
	return name[:min(len(name), 100)]
}

// plainVolumeForm describes a volume that behaves as under Docker.
const plainVolumeForm = "a volume"

// describeMountAt describes for the user what the app has at the path target, such as a volume or a file, or returns "".
// losesWrites is set if the app's writes there do not reach the local path that the user mounted.
func describeMountAt(a intent.App, target string, local bool) (form string, losesWrites bool) {
	if _, ok := a.Mounts[target]; ok {
		return "a path of the host", false
	}
	if f, ok := a.Files[target]; ok && f.Writable {
		return "a copy, whose changes your next edit discards", true
	} else if ok {
		return "a read-only copy", false
	}

	for name, v := range a.Volumes {
		lender, _, borrows := v.Lender(name)
		switch losesWrites = local && !v.ReadOnly; {
		case v.Path != target:
		case borrows:
			return "a volume of " + lender, losesWrites
		case v.File != "":
			return "a volume of one file (add :ro if the app only reads it)", losesWrites
		case v.Source != "":
			return "a volume that gets your edits", losesWrites
		case local:
			return "a volume that gets no edits", losesWrites
		default:
			return plainVolumeForm, false
		}
	}
	return "", false
}

// describeMounts tells the user what each service's mounts were converted to, for Result.Mounts. A final note lists the bind
// mounts whose files are now copied, so that writes by the app do not change the local originals.
func (p *project) describeMounts() (notes []Note) {
	addNote := func(n Note, format string, args ...any) {
		n.Text = textfile.Escaped(fmt.Sprintf(format, args...))
		notes = append(notes, n)
	}

	unreached := map[string]bool{}
	for _, s := range p.services {
		var forms []string
		for _, m := range s.mounts {
			form, losesWrites := describeMountAt(s.app, m.target, m.kind == kindBind)
			if deployedForm, _ := describeMountAt(s.deployed, m.target, m.kind == kindBind); form == "" || form == deployedForm && !p.AllMounts {
				continue
			}
			if form != plainVolumeForm || p.AllMounts {
				forms = append(forms, m.displayName()+" is "+form)
			}
			if losesWrites {
				unreached[m.displayName()] = true
			}
			if other, ok := p.losesCrossProjectSharing(m); ok {
				addNote(Note{Pos: m.pos, App: s.app.Name}, "%s is not shared with %s; to share files, mount one path of the host in both, with x-ganglion: {as: bind}",
					m.displayName(), other)
			}
		}
		if len(forms) > 0 {
			addNote(Note{App: s.app.Name}, "%s", strings.Join(forms, "; "))
		}
	}

	if len(unreached) > 0 {
		addNote(Note{}, "the apps' writes will not reach %s, nor a backup of these paths; x-ganglion: {as: bind} on a mount keeps a real bind mount",
			strings.Join(slices.Sorted(maps.Keys(unreached)), ", "))
	}
	return notes
}

// displayName returns the mount's name for a note, or "…" if its line has a secret.
func (m *mount) displayName() string {
	if m.service.project.secretLines[m.pos] {
		return "…"
	}
	return clip.Quoted(cmp.Or(m.source, m.target))
}

// losesCrossProjectSharing detects a mount that Docker could share between projects, but that has become a volume private to this
// one. It also returns a phrase for the warning, such as "other projects that name it".
func (p *project) losesCrossProjectSharing(m *mount) (sharedWith string, ok bool) {
	if m.kind == kindVolume && !m.isGloballyNamed || m.kind == kindBind && pathtree.Within(m.store, "bind:"+p.Dir) {
		return "", false
	}
	for name, v := range m.service.app.Volumes {
		if v.Path != m.target || v.From != "" {
			continue
		}
		for _, d := range p.Apps {
			if _, has := d.Spec.Volumes[name]; has && d.Set != p.Set {
				return "app " + d.Spec.Name + ", which has a volume " + name + " of its own", true
			}
		}
		return "other projects that name it", true
	}
	return "", false
}
