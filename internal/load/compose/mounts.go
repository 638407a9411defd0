package compose

import (
	"cmp"
	"errors"
	"io/fs"
	"path"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/lazyregexp"
	"github.com/ganglion-mesh/ganglion/internal/lib/pathtree"
	"github.com/ganglion-mesh/ganglion/internal/load/compose/model"
	"github.com/ganglion-mesh/ganglion/internal/spec"
)

// The types of a mount.
const (
	kindVolume = "volume"
	kindBind   = "bind"
	kindTmpfs  = "tmpfs"
)

// mount is one entry in the volumes list of a Compose service.
type mount struct {
	service  *service
	pos      model.Pos
	kind     string
	source   string // volume name and subpath, or the path of a bind mount; empty for an anonymous volume
	target   string
	readOnly bool
	// store is a key that is equal for all mounts of the same files, in any service: "volume:NAME" or "bind:PATH". The key
	// of a subdirectory begins with the key of its parent directory.
	store string
	local LocalPathInfo // describes the local path of a bind mount

	chosenForm      string // the value of x-ganglion.as, or ""
	sameOnAllHosts  bool   // the value of x-ganglion.same_on_all_hosts
	noCopy          bool
	isSingleFile    bool // the source is one file, which becomes a volume
	isGloballyNamed bool // the volume is external or explicitly named, so other projects can use it
	// retainedVolume names a deployed volume that the app must retain because other apps use its data. Only
	// mountsKeptForOtherApps sets it.
	retainedVolume string
}

func cleanPath(p string) string {
	if p == "" {
		return ""
	}
	return path.Clean(p)
}

// isLocal reports whether a path is relative to the project's directory or to the user's home.
func isLocal(p string) bool { return strings.HasPrefix(p, ".") || strings.HasPrefix(p, "~") }

// localPath returns source with a leading ~ replaced by the user's home directory.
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
			service: s, pos: n.Pos, kind: n.Get("type").String(), source: n.Get("source").String(),
			target: cleanPath(n.Get("target").String()), readOnly: n.Get("read_only").True(),
			chosenForm: n.Get(model.Extension, "as").String(), noCopy: n.Get("volume", "nocopy").True(),
			sameOnAllHosts: n.Get(model.Extension, "same_on_all_hosts").True(),
		}
		options := []string{"size=" + n.Get("tmpfs", "size").String(), "mode=" + n.Get("tmpfs", "mode").String()}
		if m.kind == kindVolume && m.source != "" {
			options = readVolumeDriver(m)
			m.source = path.Join(m.source, n.Get("volume", "subpath").String())
		}

		switch dir := s.project.Dir; {
		case m.kind == kindTmpfs:
			addTmpfs(s, n.Pos, m.target, options)
			continue
		case m.kind == kindVolume:
			m.store = "volume:" + cmp.Or(m.source, ":"+s.source.Key+":"+strings.ReplaceAll(m.target, "/", ":"))
		case m.kind != kindBind:
			s.reportDifference(n.Pos, "volumes.type", "the mount of type %s cannot be honoured: ganglion has volume, bind and tmpfs", quote(m.kind))
			continue
		case len(dir) > 1 && pathtree.Within(cleanPath(m.source), dir): // an absolute path within the project, as ${PWD}/data gives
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
	m.isGloballyNamed = declared.Get("external").True() || !slices.Contains([]string{"", s.project.model.Name + "_" + m.source}, declared.Get("name").String())
	switch {
	case driver != nil && driver.Text != "local" && driver.Text != "":
		s.reportDifference(driver.Pos, "volumes.driver", "volume driver %s needs Docker: a volume is a directory on the host of its copy", quote(driver.Text))
	case slices.Contains(flags, "bind") && options.Get("device").String() != "":
		if m.kind, m.source = kindBind, options.Get("device").Text; !path.IsAbs(m.source) && !isLocal(m.source) {
			m.source = "./" + m.source
		}
	case options.Get("type").String() == kindTmpfs:
		m.kind = kindTmpfs
	case !options.Empty():
		s.reportDifference(options.Pos, "volumes.driver_opts",
			"the options of volume %s cannot be honoured: mount the file system on the hosts, and name its path in volumes", quote(m.source))
	case declared.Get("external").True() && len(s.deployed.Volumes) == 0 && !s.project.CopyData:
		s.note(declared.Pos, "the external volume %s belongs to this project, and starts empty; apply --copy-data brings its files along", quote(m.source))
	}
	return flags
}

// readVolumesFrom gives a service the mounts of the services in volumes_from.
func readVolumesFrom(s *service) { inheritMounts(s, s, false, map[*service]bool{s: true}) }

func inheritMounts(s, from *service, readOnly bool, seen map[*service]bool) {
	for _, n := range from.source.Get("volumes_from").All() {
		name, markedReadOnly := strings.CutSuffix(strings.TrimSuffix(n.Text, ":rw"), ":ro")
		kind, rest, _ := strings.Cut(name, ":")
		switch other := cmp.Or(s.project.serviceByName[name], s.project.findContainer(kind, rest)); {
		case other == nil || len(other.mounts)+len(other.source.Get("volumes_from").All()) == 0:
			s.reportDifference(n.Pos, "volumes_from",
				"volumes_from %s cannot be honoured: name a service of the project, and list the volumes of its image in it", quote(n.Text))
		case !seen[other]:
			seen[other] = true
			for _, m := range other.mounts {
				if !slices.ContainsFunc(s.mounts, func(own *mount) bool { return own.target == m.target }) {
					inherited := *m
					inherited.service, inherited.readOnly = s, m.readOnly || readOnly || markedReadOnly
					s.mounts = append(s.mounts, &inherited)
				}
			}
			inheritMounts(s, other, readOnly || markedReadOnly, seen)
		}
	}
}

// maxMounts limits the mounts of a project, because the conversion compares them in pairs.
const maxMounts = 2000

// declareMounts converts the mounts of all services to volumes, files and paths of the host.
func (p *project) declareMounts() {
	var all, volumes, hosts []*mount
	for _, s := range p.services {
		all = append(all, s.mounts...)
	}
	if len(all) > maxMounts {
		all[0].service.reportFatal(all[0].pos, "the project has %d mounts; at most %d are allowed", len(all), maxMounts)
		return
	}

	propagateMountOverrides(all)
	for _, m := range all {
		switch {
		case m.kind == kindVolume:
			volumes = append(volumes, m)
		case m.chosenForm == asBind:
			if declareHostPath(m, strings.TrimPrefix(m.store, "bind:")) {
				hosts = append(hosts, m)
			}
		case isLocal(m.source), m.chosenForm != "":
			if declareLocalBindMount(m, all) {
				volumes = append(volumes, m)
			}
		case !m.readOnly && m.service.deployed.Volumes[m.deployedVolumeName()].Path == m.target:
			m.service.note(m.pos, "%s stays a volume, because the app has its data there; to mount the host's directory, give it another name", quote(m.source))
			volumes = append(volumes, m)
		case declareHostPath(m, path.Clean(m.source)):
			hosts = append(hosts, m)
		}
	}

	p.declareVolumes(append(volumes, p.mountsKeptForOtherApps(volumes)...))
	pinAppsUsingHostPaths(hosts)
}

var (
	// fileName matches names such as nginx.conf and Caddyfile, and not conf.d or .n8n.
	fileName = lazyregexp.New(`[^/.]\.[A-Za-z][A-Za-z0-9]{1,9}$|/[A-Z]\w*file$|/\.env$`)
	// scriptsDir matches the directories from which the images of databases read scripts.
	scriptsDir = lazyregexp.New(`^/docker-entrypoint[\w-]*\.d(/|$)|initdb\.d$`)
)

// isNamedLikeFile guesses from the source and target names whether a source that is missing on this machine is a file.
func (m *mount) isNamedLikeFile() bool {
	return fileName().MatchString("/"+m.source) && fileName().MatchString(m.target)
}

func (m *mount) isWritable() bool { return !m.readOnly && !scriptsDir().MatchString(m.target) }

// declareLocalBindMount converts the bind mount of a local path to an entry of App.Files. If the path has to be a volume, because a
// service writes to it or the user has chosen so, it declares nothing and returns true.
func declareLocalBindMount(m *mount, all []*mount) (volume bool) {
	s, source := m.service, m.service.project.localPath(m.source)
	var err error
	m.local, err = s.project.Examine(source)
	missing := errors.Is(err, fs.ErrNotExist)

	// Check whether any service can write to this path. If the path is empty or missing, a writable mount of a parent
	// directory counts too.
	written := slices.ContainsFunc(all, func(o *mount) bool { return o.isWritable() && o.store == m.store }) ||
		m.local.Files == 0 && slices.ContainsFunc(all, func(o *mount) bool { return o.isWritable() && pathtree.Within(m.store, o.store) })
	chosen := m.chosenForm == asData || m.chosenForm == asSource
	written = written && m.chosenForm != asFile || chosen

	switch key := m.source; {
	case (m.chosenForm == asSource || m.chosenForm == asFile) && (missing || m.local.Large):
		s.reportFatal(m.pos, "%s cannot be a %s, because it is missing or too large to travel with the app; choose as: data or as: bind",
			quote(m.source), m.chosenForm)
	case written && m.deployedVolumeName() != "":
		m.isSingleFile = m.deployedVolume().File != "" && !m.local.Dir
		return true
	case missing && m.isNamedLikeFile():
		s.reportDifference(m.pos, key, "the file %s does not exist", quote(m.source))
	case missing, m.local.Dir && (written || m.local.Files == 0 && m.chosenForm != asFile):
		return true
	case err != nil:
		s.reportDifference(m.pos, key, "%s cannot travel with the app: %v", quote(m.source), err)
	case m.local.Large:
		s.reportDifference(m.pos, key, "%s is too large to travel with the app; put it on a host, and mount it by its absolute path", quote(m.source))
	case written && m.local.Data && !chosen:
		s.reportDifference(m.pos, key, "the file %s holds data, which would travel with the app, where all its readers see it; mount its directory", quote(m.source))
		fallthrough
	default:
		if m.isSingleFile = m.becomesSingleFileVolume(all); !m.isSingleFile {
			declareFile(m, source)
		}
	}
	return m.isSingleFile
}

// declareFile declares a local path as a file that is deployed with the app. A writable file keeps the owner and the
// mode of its first apply, so that applying from another checkout does not create a new version.
func declareFile(m *mount, source string) {
	s, f := m.service, intent.File{Source: source, Writable: m.isWritable()}
	if deployed, ok := s.deployed.Files[m.target]; ok && f.Writable {
		f.Owner, f.Mode = deployed.Owner, deployed.Mode
	} else if f.Writable && !m.local.Dir {
		if f.Mode = m.modeIfWidelyWritable(); s.app.Run.User == "" {
			f.Owner = m.local.Owner
		}
	}
	s.updateAppOrReportKey(m.pos, "volumes", func(a *intent.App) { put(&a.Files, m.target, f) })
}

const noEngineReason = "no Docker engine runs the copies, so the program would not find them there"

var (
	// enginePath matches the sockets and directories through which a program sees the containers of an engine.
	enginePath = lazyregexp.New(`(docker|podman|containerd)\.sock$|^/var/lib/docker(/|$)`)
	// systemPath matches the paths that hold the state of the host itself, and no application data.
	systemPath    = lazyregexp.New(`^/(?:$|(?:proc|sys|dev|run|var/run|lib/modules|usr/src)(?:/|$)|(?:etc|usr|var/log|etc/hostname|etc/machine-id)$)|\.sock(et)?$`)
	timeZoneFiles = []string{"/etc/localtime", "/etc/timezone"}
)

// declareHostPath converts the bind mount of an absolute path. It reports whether that path may hold data that only one host has.
func declareHostPath(m *mount, source string) bool {
	s := m.service
	if enginePath().MatchString(source) {
		key := "docker.sock"
		if !strings.HasSuffix(source, ".sock") {
			key = source
		}
		s.reportDifference(m.pos, key, "%s needs Docker: %s", quote(source), noEngineReason)
		return false
	}

	zone := slices.Contains(timeZoneFiles, source)
	declared := s.updateAppOrReportKey(m.pos, "volumes", func(a *intent.App) {
		put(&a.Mounts, m.target, intent.Mount{Host: source, ReadOnly: m.readOnly || zone, Optional: zone, SameOnAllHosts: m.sameOnAllHosts})
	})
	return declared && !zone && !m.sameOnAllHosts && !systemPath().MatchString(source) && !s.app.PerHost
}

// pinAppsUsingHostPaths stops an app that writes to a host directory from being moved away from its files. An app with a
// volume stays on its host, so the writer gets an empty volume if it has none. Other apps that mount the directory are
// placed with the writer.
func pinAppsUsingHostPaths(mounts []*mount) {
	for _, w := range mounts {
		writer := w.service
		if w.readOnly && w.chosenForm != asBind {
			continue
		}
		if len(spec.VolumeDirs(writer.app)) == 0 {
			writer.updateAppOrReportKey(w.pos, "volumes", func(a *intent.App) { put(&a.Volumes, newVolumeName(writer, "state"), intent.Volume{}) })
		}
		for _, m := range mounts {
			s, name := m.service, writer.app.Name
			joined := slices.Contains(s.app.Place.With, name) || slices.Contains(writer.app.Place.With, s.app.Name)
			if s != writer && !joined && (pathtree.Within(m.store, w.store) || pathtree.Within(w.store, m.store)) {
				s.updateAppOrReportKey(m.pos, "volumes", func(a *intent.App) { a.Place.With = append(slices.Clone(a.Place.With), name) })
			}
		}
	}
}
