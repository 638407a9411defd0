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

// key identifies the source among all services.
func (m mount) key() string {
	if m.kind == "bind" {
		return "./" + m.source
	}
	return m.source
}

func readVolumes(s *service, list *node) {
	for _, n := range list.list() {
		m, complete := mount{line: n.line}, true
		// Without a part of the mount, the program would write its data to a place that is not kept.
		part := func(text *string) func(*service, *node) {
			return func(s *service, n *node) {
				var ok bool
				if *text, ok = s.text(n, "a volume"); !ok {
					complete = false
					s.blame()
				}
			}
		}
		if n.scalar {
			var text string
			part(&text)(s, n)
			m = shortMount(n.line, text)
		} else {
			s.read(n, "volumes.", readers{
				"type": part(&m.kind), "source": part(&m.source), "target": part(&m.target), "bind": nil,
				"read_only": func(s *service, n *node) { m.readOnly = s.flag(n) },
			})
		}
		if complete {
			declareVolume(s, m)
		}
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

// declareVolume declares a named or anonymous volume, or a volume in place of a bind mount of data.
func declareVolume(s *service, m mount) {
	what, target, name := "volume "+quote(cmp.Or(m.source, m.target)), path.Clean(m.target), m.source
	if m.kind == "bind" {
		what, name = "the bind mount of "+quote(m.source), path.Base(strings.ReplaceAll(m.source, `\`, "/"))
		m.source = path.Clean(m.source)
		if why := unbindable(s, m); why != "" {
			s.note(m.line, "%s is left out: %s", what, why)
			return
		}
	}
	switch {
	case m.kind == "tmpfs":
		s.note(m.line, "the tmpfs at %s is left out: %s", quote(m.target), advice["tmpfs"])
	case m.kind != "" && m.kind != "volume" && m.kind != "bind":
		s.note(m.line, "the mount of type %s at %s is left out: ganglion has only volumes", quote(m.kind), quote(m.target))
	case m.readOnly:
		s.note(m.line, "%s is left out: it is read-only, and apps cannot share a volume. Serve the files over a port, or copy them into the image", what)
		s.project.mounts[m.key()] = append(s.project.mounts[m.key()], s)
	case strings.ContainsAny(target, ` :%\"'`):
		s.lack(m.line, "%s is left out: hosts refuse a volume at %s; choose another path", what, quote(m.target))
	case !addVolume(s, m.line, what, cmp.Or(name, path.Base(target)), target):
	case m.source != "":
		s.volumes, s.project.mounts[m.key()] = append(s.volumes, m), append(s.project.mounts[m.key()], s)
		if m.kind == "bind" {
			s.note(m.line, "%s becomes a volume that starts empty, or with the image's files at %s; the files of the directory are not copied", what, quote(target))
		}
	}
}

func addVolume(s *service, line int, what, name, target string) bool {
	name = freeName(name, "data", func(name string) bool { return s.app.Volumes[name].Path != "" })
	return s.try(line, what, func(a *intent.App) {
		if a.Volumes == nil {
			a.Volumes = map[string]intent.Volume{}
		}
		a.Volumes[name] = intent.Volume{Path: target}
	})
}

var (
	// hostPath matches the directories in which a host has its own state and no data of a program.
	hostPath = pattern(`^/(?:$|(?:proc|sys|run|var/run|lib/modules|var/lib/docker/(?:containers|volumes))(?:/|$)|(?:etc|usr|var/log|var/lib/docker)$)`)
	// fileName matches names such as nginx.conf and Caddyfile, and not conf.d or .n8n.
	fileName = pattern(`[^/.]\.[A-Za-z][A-Za-z0-9]{1,9}$|/[A-Z]\w*file$|/\.env$`)
)

// unbindable returns why no volume can stand for a bind mount, or "".
func unbindable(s *service, m mount) string {
	build := s.source.get("build")
	switch source := m.source; {
	case strings.HasSuffix(source, "docker.sock"):
		return "no Docker engine runs the copies, so the program would not find them there; configure it without Docker"
	case strings.HasSuffix(source, ".sock") || strings.HasSuffix(source, ".socket"):
		return "a copy cannot reach a socket file of its host; connect over a port"
	case source == "/etc/localtime" || source == "/etc/timezone":
		return "set the variable TZ, such as TZ=Europe/Berlin"
	case source == "/dev" || strings.HasPrefix(source, "/dev/"):
		return "list each device in devices"
	case hostPath().MatchString(source):
		return "a copy of an image does not see the files of its host; run such a program without an image"
	case m.readOnly || strings.HasSuffix(path.Clean(m.target), "initdb.d"):
		return noFiles
	case !build.empty() && source == path.Clean(cmp.Or(build.get("context"), build).text):
		return "it is the source of the image, and a volume would hide the files of each later build; mount only the directories with data"
	case !isDirectory(s, m):
		return "it is a file. For data, mount its directory; otherwise " + noFiles
	}
	return ""
}

// isDirectory reports whether the source of a bind mount is a directory. The names decide for a
// source that is not on this machine.
func isDirectory(s *service, m mount) bool {
	if isDir := s.project.vars.in.IsDir; isDir != nil && !s.full() {
		if dir, err := isDir(m.source); err == nil {
			return dir
		}
	}
	return !fileName().MatchString("/"+m.source) || !fileName().MatchString(m.target)
}

func noteSharedVolumes(s *service) {
	for _, m := range s.volumes {
		users := s.project.mounts[m.key()]
		if i := slices.IndexFunc(users, func(o *service) bool { return o != s }); i >= 0 {
			s.note(m.line, "volume %s cannot be shared with app %s: each copy has its own, and does not see the files of the other", quote(m.source), users[i].app.Name)
		} else if s.app.Copies() > 1 || len(users) > 1 {
			s.note(m.line, "volume %s is not shared: each copy and each path has its own", quote(m.source))
		}
	}
}
