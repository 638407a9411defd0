package compose

import (
	"cmp"
	"errors"
	"io/fs"
	"path"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/intent/compose/model"
	"github.com/ganglion-mesh/ganglion/internal/pathtree"
)

// The types of a mount.
const (
	kindVolume = "volume"
	kindBind   = "bind"
	kindTmpfs  = "tmpfs"
)

// mount is an entry of volumes.
type mount struct {
	service  *service
	at       model.Pos
	kind     string
	source   string // a volume with its subpath, or the path of a bind mount; empty for an anonymous volume
	target   string
	readOnly bool
	// store identifies the files among all services. The store of a subdirectory begins with that
	// of its directory.
	store string
	local Entry // of a local path

	as     string // the form that the user has chosen, or ""
	noCopy bool
	single bool // it is a file that becomes a volume
	named  bool // other projects can name its volume
}

func cleanPath(p string) string {
	if p == "" {
		return ""
	}
	return path.Clean(p)
}

// isLocal reports whether a path is relative to the project's directory or to the user's home.
func isLocal(p string) bool { return strings.HasPrefix(p, ".") || strings.HasPrefix(p, "~") }

// localPath returns a path as an app declares it.
func (p *project) localPath(source string) string {
	if rest, ok := strings.CutPrefix(source, "~"); ok && p.Home != "" && (rest == "" || rest[0] == '/') {
		return p.Home + rest
	}
	return source
}

// readVolumes collects the mounts of a service. declareMounts converts them.
func readVolumes(s *service, list *model.Node) {
	for _, n := range list.All() {
		m := &mount{
			service: s, at: n.Pos, kind: n.Get("type").String(), source: n.Get("source").String(),
			target: cleanPath(n.Get("target").String()), readOnly: n.Get("read_only").True(),
			as: n.Get(model.Extension, "as").String(), noCopy: n.Get("volume", "nocopy").True(),
		}
		options := []string{"size=" + n.Get("tmpfs", "size").String(), "mode=" + n.Get("tmpfs", "mode").String()}
		if m.kind == kindVolume && m.source != "" && !s.project.Earlier {
			options = readVolumeDriver(m)
			m.source = path.Join(m.source, n.Get("volume", "subpath").String())
		}
		switch dir := s.project.Dir; {
		case m.kind == kindTmpfs:
			newer(func(s *service, n *model.Node) { addTmpfs(s, n.Pos, m.target, options) })(s, &model.Node{Pos: n.Pos, Key: kindTmpfs})
			continue
		case m.kind == kindVolume:
			m.store = "volume:" + cmp.Or(m.source, ":"+s.source.Key+":"+strings.ReplaceAll(m.target, "/", ":"))
		case m.kind != kindBind:
			s.differ(n.Pos, "volumes.type", "the mount of type %s cannot be honoured: ganglion has volume, bind and tmpfs", quote(m.kind))
			continue
		case len(dir) > 1 && pathtree.Within(cleanPath(m.source), dir) && !s.project.Earlier: // as from ${PWD}/data
			m.source = "." + strings.TrimPrefix(cleanPath(m.source), dir)
			fallthrough
		default:
			m.store = "bind:" + path.Join(cmp.Or(dir, "/"), m.source)
			if source := s.project.localPath(m.source); path.IsAbs(source) {
				m.store = "bind:" + path.Clean(source)
			}
		}
		s.mounts = append(s.mounts, m)
	}
}

// readVolumeDriver turns a named volume into the bind mount or the tmpfs that its options describe.
// It returns the options of a tmpfs.
func readVolumeDriver(m *mount) []string {
	s, declared := m.service, m.service.project.model.Root.Get("volumes", m.source)
	driver, options := declared.Get("driver"), declared.Get("driver_opts")
	flags := strings.Split(options.Get("o").String(), ",")
	m.named = declared.Get("external").True() || !slices.Contains([]string{"", s.project.model.Name + "_" + m.source}, declared.Get("name").String())
	switch {
	case driver != nil && driver.Text != "local" && driver.Text != "":
		s.differ(driver.Pos, "volumes.driver", "volume driver %s needs Docker: a volume is a directory on the host of its copy", quote(driver.Text))
	case slices.Contains(flags, "bind") && options.Get("device").String() != "":
		if m.kind, m.source = kindBind, options.Get("device").Text; !path.IsAbs(m.source) && !isLocal(m.source) {
			m.source = "./" + m.source
		}
	case options.Get("type").String() == kindTmpfs:
		m.kind = kindTmpfs
	case !options.Empty():
		s.differ(options.Pos, "volumes.driver_opts", "the options of volume %s cannot be honoured: mount the file system on the hosts, and name its path in volumes", quote(m.source))
	case declared.Get("external").True() && len(s.present.Volumes) == 0 && !s.project.CopyData:
		s.note(declared.Pos, "the external volume %s belongs to this project, and starts empty; apply --copy-data brings its files along", quote(m.source))
	}
	return flags
}

// readVolumesFrom gives a service the mounts of the services in volumes_from.
func readVolumesFrom(s *service) { inheritMounts(s, s, false, map[*service]bool{s: true}) }

func inheritMounts(s, from *service, readOnly bool, seen map[*service]bool) {
	for _, n := range from.source.Get("volumes_from").All() {
		name, shielded := strings.CutSuffix(strings.TrimSuffix(n.Text, ":rw"), ":ro")
		kind, rest, _ := strings.Cut(name, ":")
		switch other := cmp.Or(s.project.named[name], s.project.container(kind, rest)); {
		case s.project.Earlier:
			s.note(n.Pos, "volumes_from is left out: %s", convertFirst)
		case other == nil || len(other.mounts)+len(other.source.Get("volumes_from").All()) == 0:
			s.differ(n.Pos, "volumes_from", "volumes_from %s cannot be honoured: name a service of the project, and list the volumes of its image in it", quote(n.Text))
		case !seen[other]:
			seen[other] = true
			for _, m := range other.mounts {
				if !slices.ContainsFunc(s.mounts, func(own *mount) bool { return own.target == m.target }) {
					again := *m
					again.service, again.readOnly = s, m.readOnly || readOnly || shielded
					s.mounts = append(s.mounts, &again)
				}
			}
			inheritMounts(s, other, readOnly || shielded, seen)
		}
	}
}

// maxMounts bounds the mounts of a project, which are compared in pairs.
const maxMounts = 2000

// declareMounts converts the mounts of all services to volumes, files and paths of the host.
func (p *project) declareMounts() {
	var all, volumes, hosts []*mount
	for _, s := range p.services {
		all = append(all, s.mounts...)
	}
	if len(all) > maxMounts {
		all[0].service.lack(all[0].at, "the project has %d mounts; at most %d are allowed", len(all), maxMounts)
		return
	}
	spreadChoices(all)
	for _, m := range all {
		switch {
		case p.Earlier:
			declareEarlier(m)
		case m.kind == kindVolume:
			volumes = append(volumes, m)
		case m.as == asBind:
			if declareHostPath(m, strings.TrimPrefix(m.store, "bind:")) {
				hosts = append(hosts, m)
			}
		case isLocal(m.source), m.as != "":
			if declareLocal(m, all) {
				volumes = append(volumes, m)
			}
		case !m.readOnly && m.service.present.Volumes[m.presentVolume()].Path == m.target:
			m.service.note(m.at, "%s stays a volume, because the app has its data there; to mount the host's directory, give it another name", quote(m.source))
			volumes = append(volumes, m)
		case declareHostPath(m, path.Clean(m.source)):
			hosts = append(hosts, m)
		}
	}
	p.declareVolumes(volumes)
	keepWithHostPaths(hosts)
}

var (
	// fileName matches names such as nginx.conf and Caddyfile, and not conf.d or .n8n.
	fileName = pattern(`[^/.]\.[A-Za-z][A-Za-z0-9]{1,9}$|/[A-Z]\w*file$|/\.env$`)
	// scriptsDir matches the directories from which the images of databases read scripts.
	scriptsDir = pattern(`^/docker-entrypoint[\w-]*\.d(/|$)|initdb\.d$`)
)

// namedAsFile guesses from its names whether a source that is not on this machine is a file.
func (m *mount) namedAsFile() bool {
	return fileName().MatchString("/"+m.source) && fileName().MatchString(m.target)
}

func (m *mount) writes() bool { return !m.readOnly && !scriptsDir().MatchString(m.target) }

// declareLocal converts the bind mount of a local path to a file of the app. It returns true for a
// path that has to be a volume, because a service writes to it or the user says so.
func declareLocal(m *mount, all []*mount) (volume bool) {
	s, source := m.service, m.service.project.localPath(m.source)
	var err error
	m.local, err = s.project.Examine(source)
	missing := errors.Is(err, fs.ErrNotExist)
	written := slices.ContainsFunc(all, func(o *mount) bool { return o.writes() && o.store == m.store }) ||
		m.local.Files == 0 && slices.ContainsFunc(all, func(o *mount) bool { return o.writes() && pathtree.Within(m.store, o.store) })
	chosen := m.as == asData || m.as == asSource
	written = written && m.as != asFile || chosen
	switch key := m.source; {
	case (m.as == asSource || m.as == asFile) && (missing || m.local.Large):
		s.lack(m.at, "%s cannot be a %s, because it is missing or too large to travel with the app; choose as: data or as: bind", quote(m.source), m.as)
	case written && m.presentVolume() != "":
		m.single = m.present().File != "" && !m.local.Dir
		return true
	case missing && m.namedAsFile():
		s.differ(m.at, key, "the file %s does not exist", quote(m.source))
	case missing, m.local.Dir && (written || m.local.Files == 0 && m.as != asFile):
		return true
	case err != nil:
		s.differ(m.at, key, "%s cannot travel with the app: %v", quote(m.source), err)
	case m.local.Large:
		s.differ(m.at, key, "%s is too large to travel with the app; put it on a host, and mount it by its absolute path", quote(m.source))
	case written && m.local.Data && !chosen:
		s.differ(m.at, key, "the file %s holds data, which would travel with the app, where all its readers see it; mount its directory", quote(m.source))
		fallthrough
	default:
		if m.single = m.becomesSingle(all); !m.single {
			declareFile(m, source)
		}
	}
	return m.single
}

// declareFile lets a local path travel with the app. A writable file keeps the owner and the mode
// that it had at its first apply, so that another checkout is no new version.
func declareFile(m *mount, source string) {
	s, f := m.service, intent.File{Source: source, Writable: m.writes()}
	if was, ok := s.present.Files[m.target]; ok && f.Writable {
		f.Owner, f.Mode = was.Owner, was.Mode
	} else if f.Writable && !m.local.Dir {
		if f.Mode = m.widerMode(); s.app.Run.User == "" {
			f.Owner = m.local.Owner
		}
	}
	s.try(m.at, "volumes", func(a *intent.App) { put(&a.Files, m.target, f) })
}

const noEngine = "no Docker engine runs the copies, so the program would not find them there"

var (
	// enginePath matches the sockets and directories through which a program sees the containers of an engine.
	enginePath = pattern(`(docker|podman|containerd)\.sock$|^/var/lib/docker(/|$)`)
	// systemPath matches the paths in which a host has its own state and no data of a program.
	systemPath = pattern(`^/(?:$|(?:proc|sys|dev|run|var/run|lib/modules|usr/src)(?:/|$)|(?:etc|usr|var/log|etc/hostname|etc/machine-id)$)|\.sock(et)?$`)
	timeZone   = []string{"/etc/localtime", "/etc/timezone"}
)

// declareHostPath converts the bind mount of an absolute path. It reports whether that path may hold data.
func declareHostPath(m *mount, source string) bool {
	s := m.service
	if enginePath().MatchString(source) {
		key := "docker.sock"
		if !strings.HasSuffix(source, ".sock") {
			key = source
		}
		s.differ(m.at, key, "%s needs Docker: %s", quote(source), noEngine)
		return false
	}
	zone := slices.Contains(timeZone, source)
	declared := s.try(m.at, "volumes", func(a *intent.App) {
		put(&a.Mounts, m.target, intent.Mount{Host: source, ReadOnly: m.readOnly || zone, Optional: zone})
	})
	return declared && !zone && !systemPath().MatchString(source) && !s.app.PerHost
}

// keepWithHostPaths keeps the apps that write to a host's directory on that host, by a volume, and
// the other users of the directory beside them.
func keepWithHostPaths(mounts []*mount) {
	for _, w := range mounts {
		writer := w.service
		if w.readOnly && w.as != asBind {
			continue
		}
		if len(writer.app.VolumeDirs()) == 0 {
			writer.try(w.at, "volumes", func(a *intent.App) { put(&a.Volumes, volumeName(writer, "state"), intent.Volume{}) })
		}
		for _, m := range mounts {
			s, name := m.service, writer.app.Name
			joined := slices.Contains(s.app.Place.With, name) || slices.Contains(writer.app.Place.With, s.app.Name)
			if s != writer && !joined && (pathtree.Within(m.store, w.store) || pathtree.Within(w.store, m.store)) {
				s.try(m.at, "volumes", func(a *intent.App) { a.Place.With = append(slices.Clone(a.Place.With), name) })
			}
		}
	}
}

// earlierHostPath matches the paths of a host for which earlier releases declared no volume.
var earlierHostPath = pattern(`^/(?:$|(?:proc|sys|dev|run|var/run|lib/modules|var/lib/docker/(?:containers|volumes))(?:/|$)|(?:etc|usr|var/log|var/lib/docker|etc/localtime|etc/timezone)$)|\.sock(et)?$`)

// declareEarlier gives each writable directory a volume of its own, as earlier releases did.
func declareEarlier(m *mount) {
	s, volume := m.service, !m.readOnly && !strings.ContainsAny(m.target, ` :%\"'`)
	if m.kind == kindBind && volume {
		source, build := path.Clean(m.source), s.source.Get("build", "context")
		entry, err := s.project.Examine(m.source)
		volume = !earlierHostPath().MatchString(source) && !strings.HasSuffix(m.target, "initdb.d") &&
			(build == nil || path.Clean(build.Text) != source) && (err == nil && entry.Dir || err != nil && !m.namedAsFile())
	}
	if !volume {
		s.note(m.at, "the mount at %s is left out: %s", quote(m.target), convertFirst)
	} else if err := s.change(func(a *intent.App) { put(&a.Volumes, volumeName(s, m.baseName()), intent.Volume{Path: m.target}) }); err != nil {
		s.note(m.at, "the mount at %s is left out: %s", quote(m.target), reason(err))
	}
}
