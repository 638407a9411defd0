package compose

import (
	"cmp"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/clip"
	"github.com/ganglion-mesh/ganglion/internal/pathtree"
	"github.com/ganglion-mesh/ganglion/internal/textfile"
)

// The forms that a user can choose for a bind mount.
const (
	asData   = "data"   // a volume
	asSource = "source" // a volume that follows the local files
	asFile   = "file"   // a file of the app
	asBind   = "bind"   // the path of the host
)

// spreadChoices checks the chosen forms. It gives each to the other mounts of the same path, and asBind
// also to those below it, so that they still show the same files.
func spreadChoices(all []*mount) {
	for _, m := range slices.DeleteFunc(slices.Clone(all), func(m *mount) bool { return m.as == "" }) {
		switch {
		case !slices.Contains([]string{asData, asSource, asFile, asBind}, m.as):
			m.service.lack(m.at, "x-ganglion.as: %s is not data, source, file or bind", quote(m.as))
		case m.kind != kindBind && m.as != asData:
			m.service.lack(m.at, "x-ganglion.as: only a mount of type bind can be a %s; remove the key", m.as)
		case m.service.project.Earlier:
			m.service.note(m.at, "x-ganglion.as is left out: %s", convertFirst)
		}
		for _, o := range all {
			if o.store == m.store && o.as != "" && o.as != m.as {
				m.service.lack(m.at, "x-ganglion.as: another mount of %s has another form; choose one", quote(m.source))
			} else if o.store == m.store || m.as == asBind && pathtree.Within(o.store, m.store) {
				o.as = cmp.Or(o.as, m.as)
			}
		}
	}
}

// settingsPath matches the files that programs read and do not write.
var settingsPath = pattern(`/etc/|\.d/|\.(conf|cnf|env)$`)

// becomesSingle reports whether a local file without a volume gets one. A file that the app has in the
// mesh stays a file, unless the user chooses.
func (m *mount) becomesSingle(all []*mount) bool {
	s := m.service
	alone := !s.app.PerHost && s.app.Copies() <= 1 && !slices.ContainsFunc(all, func(o *mount) bool { return o != m && o.store == m.store })
	switch _, isFile := s.present.Files[m.target]; {
	case m.local.Dir, m.as == asFile:
	case m.as == "":
		return alone && m.writes() && !isFile && !s.project.BelowLineage && len(s.mounts) <= intent.MaxVolumes/2 &&
			m.local.Mode&0o111 == 0 && !settingsPath().MatchString(m.target)
	case !alone:
		s.lack(m.at, "x-ganglion.as: several copies cannot share the file %s as a volume; mount its directory, or choose as: bind", quote(m.source))
	default:
		return true
	}
	return false
}

var notInFileNames = pattern(`^\W+|[^\w.-]+`)

// singleName returns the name of a volume's only file.
func singleName(target string) string {
	name := notInFileNames().ReplaceAllString(path.Base(target), "_")
	return name[:min(len(name), 100)]
}

// formAt describes what an app has at a path, or returns "". cutOff is set if a write there does not
// reach a local path.
func formAt(a intent.App, target string, local bool) (form string, cutOff bool) {
	if _, ok := a.Mounts[target]; ok {
		return "a path of the host", false
	}
	if f, ok := a.Files[target]; ok && f.Writable {
		return "a copy, whose changes a move discards", true
	} else if ok {
		return "a read-only copy", false
	}
	for name, v := range a.Volumes {
		lender, _, borrows := v.Lender(name)
		switch cutOff = local && !v.ReadOnly; {
		case v.Path != target:
		case borrows:
			return "a volume of " + lender, cutOff
		case v.File != "":
			return "a volume of one file (add :ro if the app only reads it)", cutOff
		case v.Source != "":
			return "a volume that gets your edits", cutOff
		case local:
			return "a volume that gets no edits", cutOff
		default:
			return "a volume", false
		}
	}
	return "", false
}

// describeMounts returns Result.Mounts: a line for each service, and one for the paths that see no writes.
func (p *project) describeMounts() (notes []Note) {
	say := func(n Note, format string, args ...any) {
		n.Text = textfile.Escaped(fmt.Sprintf(format, args...))
		notes = append(notes, n)
	}
	cut := map[string]bool{}
	for _, s := range p.services {
		var forms []string
		for _, m := range s.mounts {
			form, cutOff := formAt(s.app, m.target, m.kind == kindBind)
			if was, _ := formAt(s.present, m.target, m.kind == kindBind); p.Earlier || form == "" || form == was && !p.AllMounts {
				continue
			}
			if forms = append(forms, m.shown()+" is "+form); cutOff {
				cut[m.shown()] = true
			}
			if other, ok := p.namedElsewhere(m); ok {
				say(Note{Pos: m.at, App: s.app.Name}, "%s is not shared with %s; to share files, mount one path of the host in both, with x-ganglion: {as: bind}", m.shown(), other)
			}
		}
		if len(forms) > 0 {
			say(Note{App: s.app.Name}, "%s", strings.Join(forms, "; "))
		}
	}
	if len(cut) > 0 {
		say(Note{}, "the apps' writes will not reach %s, nor a backup of these paths; x-ganglion: {as: bind} on a mount keeps a real bind mount",
			strings.Join(slices.Sorted(maps.Keys(cut)), ", "))
	}
	return notes
}

// shown returns the mount's name for a note.
func (m *mount) shown() string {
	if m.service.project.secret[m.at] {
		return "…"
	}
	return clip.Quoted(cmp.Or(m.source, m.target))
}

// namedElsewhere reports whether the mount has a volume whose files Docker would share with other
// projects. other names one that has a volume of the same name.
func (p *project) namedElsewhere(m *mount) (other string, ok bool) {
	if m.kind == kindVolume && !m.named || m.kind == kindBind && pathtree.Within(m.store, "bind:"+p.Dir) {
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
