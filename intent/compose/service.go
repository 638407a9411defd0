package compose

import (
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/intent"
)

// service is a Compose service on its way to an app.
type service struct {
	notes
	project   *project
	source    *node
	app       intent.App     // valid at all times
	portLines map[string]int // by the name of the port
	volumes   []mount        // the volumes and bind mounts that other services may have too
	after     []*service     // those in app.After
	needed    bool           // another service starts after this one, or connects to it
	reached   bool           // another service connects to this one, or waits until it is healthy
	gated     bool           // this service waits until another is healthy or has completed
	awaited   bool           // another service waits until this one has completed
}

// idle reports whether the app has no copies.
func (s *service) idle() bool { return s.app.Count != nil && *s.app.Count == 0 }

// readers maps the keys of a mapping to the functions that convert them. A nil function marks a
// key that is read elsewhere.
type readers map[string]func(*service, *node)

// read converts the entries of a mapping, and reports those without a reader. prefix is the path
// of the mapping.
func (s *service) read(n *node, prefix string, known readers) {
	if !n.empty() && len(n.entries) == 0 {
		s.note(n.line, "%s is left out: want keys with values below it", clip(n.key))
	}
	for _, e := range n.entries {
		switch read, ok := known[e.key]; {
		case e.empty(), strings.HasPrefix(e.key, "x-"):
		case !ok:
			s.leaveOut(e, prefix)
		case read != nil:
			read(s, e)
		}
		s.use(n.line, value{secret: s.secret[e.line] && n != s.source}) // notes about e may name the line of n
	}
}

// readService converts the keys that do not depend on other services.
func readService(s *service) {
	s.read(s.source, "", readers{
		"image": nil, "build": nil, // readImage
		"command": nil, "entrypoint": nil, "environment": nil, "env_file": nil, // readRun
		"depends_on": nil, "restart": nil,

		"ports": readPorts, "expose": readPorts, "volumes": readVolumes, "healthcheck": readHealthcheck,
		"deploy": readDeploy, "scale": readReplicas, "cpus": readCPUs, "mem_limit": readMemory, "profiles": nil,
		"user": readUser, "working_dir": readDir, "stop_signal": readStopSignal, "stop_grace_period": readStopGrace,
		"cap_add": readCapabilities, "devices": readDevices, "privileged": readPrivileged, "pid": readPID, "ulimits": readUlimits,
		"container_name": readHostName, "hostname": readHostName, "networks": readNetworks, "links": readLinks,
		"network_mode": func(s *service, n *node) {
			if n.text != "host" {
				s.leaveOut(n, "")
			}
		},
	})
}

// text returns an interpolated scalar. If there is none, it reports what as left out.
func (s *service) text(n *node, what string) (string, bool) {
	if !n.scalar {
		s.note(n.line, "%s is left out: want a single value", what)
		return "", false
	}
	v := s.project.vars.expand(n.text, nil, 0)
	if report := s.use(n.line, v); v.lacks != "" {
		report(n.line, "%s is left out: %s", what, v.lacks)
	}
	return v.text, v.lacks == ""
}

// flag returns a boolean. Compose also takes the words of YAML 1.1.
func (s *service) flag(n *node) bool {
	text, ok := s.text(n, n.key)
	on := slices.Contains([]string{"true", "yes", "y", "on"}, strings.ToLower(text))
	if ok && !on && !slices.Contains([]string{"false", "no", "n", "off"}, strings.ToLower(text)) {
		s.note(n.line, "%s is left out: %s is not true or false", n.key, quote(text))
	}
	return on
}

// number returns a whole number that is not negative.
func (s *service) number(n *node) (int, bool) {
	text, ok := s.text(n, n.key)
	number, err := strconv.Atoi(text)
	if ok && (err != nil || number < 0) {
		s.note(n.line, "%s is left out: %s is not a whole number from 0 up", n.key, quote(text))
		return 0, false
	}
	return number, ok
}

// span returns a duration. Zero selects the default in an app, so 0s becomes 1ms.
func (s *service) span(n *node) (intent.Duration, bool) {
	text, ok := s.text(n, n.key)
	d, err := time.ParseDuration(text)
	if ok && (err != nil || d < 0 || intent.Duration(d) > intent.MaxSpan) {
		s.note(n.line, "%s is left out: %s is not a duration such as 30s or 1m30s, of at most 30 days", n.key, quote(text))
		return 0, false
	}
	return max(intent.Duration(d), intent.Millisecond), ok
}

// try applies a change if the app stays valid. Otherwise it reports what as left out.
func (s *service) try(line int, what string, change func(*intent.App)) bool {
	if s.full() {
		return false
	}
	a := s.app
	a.Ports, a.Volumes, a.Checks = maps.Clone(a.Ports), maps.Clone(a.Volumes), slices.Clone(a.Checks)
	change(&a)
	if err := a.Validate(); err != nil {
		s.note(line, "%s is left out: %s", what, reason(err))
		return false
	}
	s.app = a
	return true
}

func readUser(s *service, n *node) {
	if user, ok := s.text(n, n.key); ok {
		s.try(n.line, n.key, func(a *intent.App) { a.Run.User = strings.TrimSuffix(user, ":") })
	}
}

func readDir(s *service, n *node) {
	if dir, ok := s.text(n, n.key); ok {
		s.try(n.line, n.key, func(a *intent.App) { a.Run.Dir = dir })
	}
}

// signalNumbers are the stop signals whose numbers are the same on all architectures.
var signalNumbers = map[string]string{"1": "HUP", "2": "INT", "3": "QUIT", "6": "ABRT", "9": "KILL", "15": "TERM"}

func readStopSignal(s *service, n *node) {
	name, ok := s.text(n, n.key)
	if known, is := signalNumbers[name]; is {
		name = known
	}
	if ok {
		s.try(n.line, n.key, func(a *intent.App) { a.Stop.Signal = "SIG" + strings.TrimPrefix(strings.ToUpper(name), "SIG") })
	}
}

func readStopGrace(s *service, n *node) {
	if grace, ok := s.span(n); ok {
		s.app.Stop.Grace = grace
	}
}

const (
	mergeFirst    = "merge the files first: docker compose config | ganglion compose -"
	hostNetwork   = "a copy uses the network of its host"
	noSecrets     = `run ganglion secret set NAME < FILE, and add secret "NAME" {} to the HCL; the file is then ${secret.NAME}, not /run/secrets/NAME`
	noFiles       = "copy the files into an image of your own, or pass a file as a secret, at ${secret.NAME}"
	defaultRights = "a copy has Docker's default capabilities and those of cap_add"
	limitIsBoth   = "resources is a limit as well as a reservation; set it to the most that a copy may use"
)

// advice explains the keys that are left out, by their path in the file or in a service.
var advice = map[string]string{
	"include": mergeFirst, "extends": mergeFirst,
	"secrets": noSecrets, "configs": noFiles,

	"networks": hostNetwork, "network_mode": hostNetwork, "external_links": hostNetwork, "mac_address": hostNetwork,
	"dns": hostNetwork, "dns_search": hostNetwork, "dns_opt": hostNetwork, "domainname": hostNetwork,
	"extra_hosts": "add the names to /etc/hosts of the hosts",

	"container_name": "a copy is named after its app", "hostname": "a copy has the name of its host",
	"init":      "no init process is added; if the program needs one, put tini into the entrypoint",
	"read_only": "a copy can write to its own layer above the image",
	"cap_drop":  defaultRights, "security_opt": defaultRights,
	"group_add":   "a copy has the groups that the image gives its user; user takes USER:GROUP",
	"gpus":        "list the files of the GPU in devices, such as /dev/dri/renderD128",
	"platform":    "a copy runs the image for the architecture of its host",
	"pull_policy": "each apply resolves the tag, and hosts never ask a registry",

	"sysctls":      "set them on the hosts",
	"tmpfs":        "the program writes to the copy's own layer above the image",
	"volumes_from": "a volume belongs to one copy",
	"logging":      "ganglion logs reads stdout and stderr of a copy",
	"stdin_open":   "the standard input of a copy is empty",
	"tty":          "a copy has no terminal; ganglion exec -it opens one beside it",
	"labels":       "apps have no labels, and no proxy reads any", "deploy.labels": "apps have no labels, and no proxy reads any",

	"mem_reservation": limitIsBoth, "deploy.resources.reservations": limitIsBoth,
	"deploy.update_config.delay": "update.healthy_for is the pause between two copies",
	"deploy.rollback_config":     "a rollback follows the update block",
	"healthcheck.start_interval": "the first probes after a start come sooner by themselves",
}
