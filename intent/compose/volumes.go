package compose

import (
	"cmp"
	"path"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
)

// mount is an entry of volumes.
type mount struct {
	line                 int
	kind, source, target string
	readOnly             bool
}

func readVolumes(s *service, list *node) {
	for _, n := range list.list() {
		m := mount{line: n.line}
		if n.scalar {
			text, ok := s.text(n, "volume "+quote(n.text))
			if !ok {
				continue
			}
			m = shortMount(n.line, text)
		} else {
			var readOnly string
			s.read(n, "volumes.", readers{"type": into(&m.kind), "source": into(&m.source), "target": into(&m.target), "read_only": into(&readOnly)})
			m.readOnly = strings.EqualFold(readOnly, "true")
		}
		declareVolume(s, m)
	}
}

// shortMount reads [SOURCE:]TARGET[:OPTIONS].
func shortMount(line int, text string) mount {
	parts := strings.Split(text, ":")
	if len(parts) > 2 && len(parts[0]) == 1 && strings.HasPrefix(parts[2], "/") { // a drive of Windows
		parts = append([]string{parts[0] + ":" + parts[1]}, parts[2:]...)
	}
	if len(parts) == 1 {
		return mount{line: line, target: text}
	}
	m := mount{line: line, source: parts[0], target: parts[1]}
	m.readOnly = len(parts) > 2 && slices.Contains(strings.Split(parts[2], ","), "ro")
	if strings.ContainsAny(m.source, `/\`) || strings.HasPrefix(m.source, ".") || strings.HasPrefix(m.source, "~") {
		m.kind = "bind"
	}
	return m
}

// hostDirs are the directories at which a host refuses to mount a volume, although the
// declaration is valid.
var hostDirs = []string{"/bin", "/boot", "/etc", "/lib", "/lib64", "/run", "/sbin", "/usr", "/tmp", "/var", "/var/lib", "/var/tmp"}

// declareVolume declares a named or anonymous volume. A bind mount shows existing files, which an
// empty volume would hide, so the user has to choose.
func declareVolume(s *service, m mount) {
	what, target := "volume "+quote(cmp.Or(m.source, m.target)), path.Clean(m.target)
	switch {
	case m.kind == "bind" && path.Clean(m.source) == target:
		s.note(m.line, "the bind mount of %s is left out: a copy sees the files of its host, as far as its user may", quote(m.source))
	case m.kind == "bind" && m.readOnly:
		s.note(m.line, "the bind mount of %s is left out: put the files at %s on the hosts, or ship them with run.artifact", quote(m.source), quote(m.target))
	case m.kind == "bind":
		s.note(m.line, `the bind mount of %s is left out: for data, write volume "NAME" { path = %s }; put other files on the hosts, or ship them with run.artifact`, quote(m.source), quote(m.target))
	case m.kind != "" && m.kind != "volume":
		s.note(m.line, "the mount of type %s at %s is left out: ganglion has only volumes", quote(m.kind), quote(m.target))
	case m.readOnly:
		s.note(m.line, "%s is left out: it is read-only, and would stay empty", what)
	case slices.Contains(hostDirs, target) || strings.ContainsAny(target, ` :%\"'`):
		s.note(m.line, "%s is left out: hosts refuse a volume at %s; choose another path", what, quote(m.target))
	default:
		name := freeName(cmp.Or(m.source, path.Base(target)), "data", func(name string) bool { return s.app.Volumes[name].Path != "" })
		declared := s.try(m.line, what, func(a *intent.App) {
			if a.Volumes == nil {
				a.Volumes = map[string]intent.Volume{}
			}
			a.Volumes[name] = intent.Volume{Path: target}
		})
		if declared && m.source != "" {
			s.volumes, s.project.mounts[m.source] = append(s.volumes, m), append(s.project.mounts[m.source], s)
		}
	}
}

func noteSharedVolumes(s *service) {
	for _, m := range s.volumes {
		users := s.project.mounts[m.source]
		if i := slices.IndexFunc(users, func(o *service) bool { return o != s }); i >= 0 {
			s.note(m.line, "volume %s is not shared with app %s: each copy has its own", quote(m.source), users[i].app.Name)
		} else if s.app.Copies() > 1 || len(users) > 1 {
			s.note(m.line, "volume %s is not shared: each copy and each path has its own", quote(m.source))
		}
	}
}
