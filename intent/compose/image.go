package compose

import (
	"cmp"
	"path"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
)

// blankImage stands for an unknown image. It is a path, so that apply asks no registry for it.
const blankImage = "./" + Blank

const projectVariable = "COMPOSE_PROJECT_NAME"

var notInProjects = pattern(`[^a-z0-9_-]+`)

// readName chooses the name of the project as Compose does.
func (p *project) readName(root *node) {
	name, _ := p.vars.lookup(projectVariable, nil)
	if n := root.get("name"); name.text == "" && n != nil {
		name = p.vars.expand(n.text, nil, 0)
	}
	if name.text == "" || name.lacks != "" || name.secret {
		name.text = p.vars.in.Dir
	}
	p.name = cmp.Or(strings.Trim(notInProjects().ReplaceAllString(strings.ToLower(name.text), ""), "_-"), "default")
	p.vars.project = p.name
}

// readImage converts image, or takes the name that Compose gives the result of build.
func readImage(s *service) {
	image, build := s.source.get("image"), s.source.get("build")
	name, line := value{text: s.project.name + "-" + strings.ToLower(s.source.key)}, s.source.line
	switch {
	case !image.empty():
		name, line = s.project.vars.expand(image.text, nil, 0), image.line
	case build.empty() && !s.source.get("extends").empty():
		name = lacking("extends is not read; " + mergeFirst)
	case build.empty():
		name = lacking("add image or build to the service")
	}
	switch s.use(line, name); {
	case name.lacks != "":
		s.lack(line, "the image is not known: %s", name.lacks)
		return
	case !intent.IsImageName(name.text):
		s.lack(line, "%s is not the name of an image; write one in lower case, such as postgres:17", quote(name.text))
		return
	}
	s.app.Run.Image = name.text
	if !build.empty() {
		shown := name.text
		if name.secret {
			shown = "IMAGE"
		}
		s.note(build.line, "ganglion builds no images. Before apply, run: docker compose build %s && docker save %s | ganglion image push %[2]s", clip(s.source.key), shown)
	}
}

// imagePorts are the ports of well-known images, by the last part of their names. Compose files
// seldom list them, and a reference needs a port.
var imagePorts = map[string]int{
	"postgres": 5432, "postgresql": 5432, "postgis": 5432, "pgvector": 5432, "timescaledb": 5432,
	"mysql": 3306, "mariadb": 3306, "mongo": 27017, "mongodb": 27017,
	"redis": 6379, "valkey": 6379, "memcached": 11211, "rabbitmq": 5672, "nats": 4222,
}

// imagePort returns the port that the image of s listens on by default, or 0 if it is not known.
func imagePort(s *service) int {
	name, _, _ := strings.Cut(path.Base(s.app.Run.Image), ":")
	return imagePorts[strings.TrimSuffix(name, "@sha256")]
}

// ownCommand reports whether the service replaces the command of its image.
func (s *service) ownCommand() bool { return len(s.app.Run.Command)+len(s.app.Run.Args) > 0 }

// avoidImagePorts keeps a worker from taking the ports of the server whose image it shares. An app
// without ports gets those of its image, and the two could then never share a host.
func avoidImagePorts(s *service) {
	if len(s.app.Ports) > 0 || s.app.Once || s.idle() || s.app.Run.Image == blankImage {
		return
	}
	var twin *service
	for _, o := range s.project.services {
		if o == s || o.app.Run.Image != s.app.Run.Image || o.app.Once || o.idle() {
			continue
		}
		twin = o
		if s.ownCommand() && !s.reached && (len(o.portLines) > 0 || !o.ownCommand()) {
			s.app.Run.NoExpose = true
			s.note(s.source.line, "expose = false keeps the image's ports free for app %s. If this service listens too, list its port in expose", o.app.Name)
			return
		}
	}
	if twin != nil {
		s.note(s.source.line, "app %s has the same image. If the image exposes a port, the two need different hosts; list the port of each in expose", twin.app.Name)
	}
}

func readCapabilities(s *service, list *node) {
	for _, n := range list.list() {
		name, ok := s.text(n, "a capability")
		name = strings.TrimPrefix(strings.ToUpper(name), "CAP_")
		switch {
		case !ok || slices.Contains(s.app.Run.Capabilities, name):
		case name == "ALL":
			s.note(n.line, "capability ALL is left out: name each capability, or write privileged: true")
		default:
			s.try(n.line, "a capability", func(a *intent.App) { a.Run.Capabilities = append(a.Run.Capabilities, name) })
		}
	}
}

// shortDevice matches HOST[:COPY][:PERMISSIONS].
var shortDevice = pattern(`^(?s)(.*?)(?::([rwm]{1,3}))?$`)

func readDevices(s *service, list *node) {
	for _, n := range list.list() {
		var host, inside, permissions string
		if n.scalar {
			text, ok := s.text(n, "a device")
			if !ok {
				continue
			}
			m := shortDevice().FindStringSubmatch(text)
			host, inside = intent.SplitDevice(m[1])
			permissions = m[2]
		} else {
			s.read(n, "devices.", readers{"source": into(&host), "target": into(&inside), "permissions": into(&permissions)})
		}
		device := path.Clean(host)
		if inside != "" && path.Clean(inside) != device {
			device += ":" + path.Clean(inside)
		}
		declared := s.try(n.line, "a device", func(a *intent.App) { a.Run.Devices = append(a.Run.Devices, device) })
		if declared && permissions != "" && !(strings.Contains(permissions, "r") && strings.Contains(permissions, "w")) {
			s.note(n.line, "the permissions %s are left out: a copy may read and write its devices", quote(permissions))
		}
	}
}

func readPrivileged(s *service, n *node) { s.app.Run.Privileged = s.flag(n) }

func readPID(s *service, n *node) {
	switch mode, ok := s.text(n, n.key); {
	case !ok || mode == "":
	case mode == "host":
		s.app.Run.PID = intent.PIDHost
	default:
		s.note(n.line, "pid %s is left out: a copy shares processes only with its host, by pid: host", quote(mode))
	}
}

func readUlimits(s *service, n *node) { s.read(n, "ulimits.", readers{"nofile": readOpenFiles}) }

// mostOpenFiles is the limit of run.open_files, and the default of the kernel's fs.nr_open.
const mostOpenFiles = 1 << 20

// readOpenFiles takes the hard limit, to which a program may raise its soft limit.
func readOpenFiles(s *service, n *node) {
	limit := cmp.Or(n.get("hard"), n.get("soft"), n)
	count, ok := mostOpenFiles, true
	if limit.text != "-1" { // unlimited
		count, ok = s.number(limit)
	}
	if ok {
		s.try(n.line, "ulimits.nofile", func(a *intent.App) { a.Run.OpenFiles = min(count, mostOpenFiles) })
	}
}
