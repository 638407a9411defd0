package compose

import (
	"cmp"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/intent/compose/model"
	"github.com/ganglion-mesh/ganglion/internal/clip"
)

// reader converts one entry of a mapping.
type reader func(*service, *model.Node)

// readers maps the keys of a mapping to their readers. nil marks a key that is read elsewhere.
type readers map[string]reader

// read converts the entries of a mapping, and reports those without a reader. prefix is the path
// of the mapping.
func (s *service) read(n *model.Node, prefix string, known readers) {
	for _, e := range n.All() {
		switch read, ok := known[e.Key]; {
		case e.Empty(), strings.HasPrefix(e.Key, "x-"):
		case !ok:
			s.leaveOut(e, prefix)
		case read != nil:
			read(s, e)
		}
	}
}

// below returns the reader of a mapping.
func below(prefix string, known readers) reader {
	return func(s *service, n *model.Node) { s.read(n, prefix, known) }
}

// newer marks a reader of a key that earlier releases left out.
func newer(read reader) reader {
	return func(s *service, n *model.Node) {
		if s.project.Earlier {
			s.note(n.Pos, "%s is left out: %s", n.Key, convertFirst)
		} else {
			read(s, n)
		}
	}
}

const convertFirst = "an earlier release deployed the project; apply --convert adds it"

// set returns the reader of a key that becomes a field of the app.
func set(change func(a *intent.App, n *model.Node)) reader {
	return func(s *service, n *model.Node) { s.try(n.Pos, n.Key, func(a *intent.App) { change(a, n) }) }
}

// only returns the reader of a key of which only some values can be honoured. Those need no field.
func only(values ...string) reader {
	return func(s *service, n *model.Node) {
		if !slices.Contains(values, n.Text) && n.Text != "" {
			s.leaveOut(n, "")
		}
	}
}

// readService converts the keys that do not depend on other services.
func readService(s *service) {
	s.read(s.source, "", readers{
		"image": nil, "build": nil, // readImage
		"command": nil, "entrypoint": nil, "environment": nil, "env_file": nil, // readRun
		"network_mode": nil, "networks": nil, "links": nil, "container_name": nil, // readNetworkMode, finishNetwork
		"depends_on": nil, "restart": nil, "profiles": nil, "volumes_from": nil,

		"ports": readPorts, "expose": readExpose, "volumes": readVolumes, "healthcheck": readHealthcheck,
		"deploy": readDeploy, "scale": readReplicas, "cpus": readCPUs, "mem_limit": readMemory,
		"stop_signal": readStopSignal, "stop_grace_period": readStopGrace,
		"cap_add": readCapabilities, "devices": readDevices, "pid": readPID, "ulimits": readUlimits,
		"user":        set(func(a *intent.App, n *model.Node) { a.Run.User = strings.TrimSuffix(n.Text, ":") }),
		"working_dir": set(func(a *intent.App, n *model.Node) { a.Run.Dir = n.Text }),
		"privileged":  set(func(a *intent.App, n *model.Node) { a.Run.Privileged = n.True() }),

		"secrets": newer(readSecrets), "configs": newer(readConfigs), "tmpfs": newer(readTmpfs), "shm_size": newer(readShmSize),
		"hostname": newer(readHostname), "extra_hosts": newer(readExtraHosts), "sysctls": newer(readSysctls),
		"cap_drop": newer(readDroppedCapabilities), "security_opt": newer(readSecurityOptions),
		"init":      newer(set(func(a *intent.App, n *model.Node) { a.Run.Init = n.True() })),
		"read_only": newer(set(func(a *intent.App, n *model.Node) { a.Run.ReadOnly = n.True() })),
		"group_add": newer(set(func(a *intent.App, n *model.Node) { a.Run.Groups = texts(n) })),
		"dns":       newer(set(func(a *intent.App, n *model.Node) { a.Run.DNS = texts(n) })),

		"tty": readTerminal, "stdin_open": readTerminal, "domainname": readDomainName, "pull_policy": readPullPolicy,

		"platform": readPlatform, "runtime": only("runc", "crun"), "ipc": only("private", "shareable"),
		"cgroup": only("private"), "userns_mode": only("host"), "isolation": only("default"), "use_api_socket": only("false"),
	})
}

// harmless lists the keys that do not change what a service does, by their path in a service.
var harmless = strings.Fields(`labels label_file annotations logging pull_refresh_after develop attach
	mac_address storage_opt cgroup_parent blkio_config pids_limit oom_score_adj oom_kill_disable
	mem_reservation mem_swappiness memswap_limit cpu_shares cpu_count cpu_percent cpu_period cpu_quota cpuset
	healthcheck.start_interval
	deploy.labels deploy.endpoint_mode deploy.rollback_config deploy.placement.max_replicas_per_node
	deploy.resources.limits.pids deploy.resources.reservations.cpus deploy.resources.reservations.memory
	deploy.restart_policy.delay deploy.restart_policy.max_attempts deploy.restart_policy.window
	deploy.update_config.delay deploy.update_config.max_failure_ratio
	build.tags build.cache_to build.cache_from build.provenance build.sbom build.isolation build.platforms
	networks.priority networks.gw_priority networks.mac_address networks.driver_opts`)

const listGPU = "list the files of the GPU in devices, such as /dev/dri/renderD128"

// advice explains why a key cannot be honoured, by its path in a service.
var advice = map[string]string{
	"gpus": listGPU, "deploy.resources.reservations.devices": listGPU,
	"runtime":        "ganglion runs an image as a Linux process, and has no other runtime",
	"platform":       "a copy runs the Linux image for the architecture of its host",
	"ipc":            "each copy has its own IPC namespace; for a larger /dev/shm, set shm_size",
	"external_links": "join an external network in both projects",
	"post_start":     "run the command in the entrypoint, or as a service that depends on this one",
	"pre_stop":       "let the entrypoint handle the stop signal",
	"use_api_socket": noEngine,
}

// leaveOut reports an entry of a mapping that has no equivalent. prefix is the path of the mapping.
func (s *service) leaveOut(n *model.Node, prefix string) {
	if key := prefix + n.Key; slices.Contains(harmless, key) {
		s.ignore(key)
	} else {
		s.differ(n.Pos, key, "%s cannot be honoured: %s", clip.Quoted(key), cmp.Or(advice[key], "ganglion has no equivalent"))
	}
}

// try applies a change if the app stays valid. Otherwise it reports the key.
func (s *service) try(at model.Pos, key string, change func(*intent.App)) bool {
	err := s.change(change)
	if err != nil {
		s.differ(at, key, "%s cannot be honoured: %s", key, reason(err))
	}
	return err == nil
}

// change applies a change, unless the app would be invalid.
func (s *service) change(change func(*intent.App)) error {
	if s.project.full() {
		return nil // the project is refused
	}
	a := s.app
	a.Ports, a.Volumes, a.Files, a.Mounts = maps.Clone(a.Ports), maps.Clone(a.Volumes), maps.Clone(a.Files), maps.Clone(a.Mounts)
	a.Networks, a.Secrets, a.Checks = maps.Clone(a.Networks), maps.Clone(a.Secrets), slices.Clone(a.Checks)
	a.Run.ExtraHosts, a.Run.Sysctls, a.Run.Ulimits = maps.Clone(a.Run.ExtraHosts), maps.Clone(a.Run.Sysctls), maps.Clone(a.Run.Ulimits)
	change(&a)
	err := a.Validate()
	if err == nil {
		s.app = a
	}
	return err
}

// idle reports whether the app has no copies.
func (s *service) idle() bool { return s.app.Count != nil && *s.app.Count == 0 }

// texts returns the items of a sequence.
func texts(n *model.Node) (list []string) {
	for _, item := range n.All() {
		list = append(list, item.Text)
	}
	return list
}

// number returns a whole number that is not negative.
func (s *service) number(n *model.Node) (int, bool) {
	number, err := strconv.Atoi(n.Text)
	if err != nil || number < 0 {
		s.differ(n.Pos, n.Key, "%s: %s is not a whole number from 0 up", n.Key, quote(n.Text))
		return 0, false
	}
	return number, true
}

// weeksAndDays matches the units that Compose takes beyond those of Go.
var weeksAndDays = pattern(`^(?:([0-9]{1,4})w)?(?:([0-9]{1,4})d)?`)

// span returns a duration. Zero selects the default in an app, so 0s becomes 1ms.
func (s *service) span(n *model.Node) (intent.Duration, bool) {
	m := weeksAndDays().FindStringSubmatch(n.Text)
	weeks, _ := strconv.Atoi(m[1]) // 0 if it is absent
	days, _ := strconv.Atoi(m[2])
	d, err := time.ParseDuration(cmp.Or(n.Text[len(m[0]):], "0"))
	span := intent.Duration(d) + intent.Duration(7*weeks+days)*24*intent.Hour
	if err != nil || span < 0 || span > intent.MaxSpan {
		s.differ(n.Pos, n.Key, "%s: %s is not a duration such as 30s or 1m30s, of at most 30 days", n.Key, quote(n.Text))
		return 0, false
	}
	return max(span, intent.Millisecond), true
}

var sizeForm = pattern(`^([0-9.]+) ?(?:([kmgt])i?)?b?$`)

// size returns a size of Compose, whose units are all powers of 1024.
func (s *service) size(at model.Pos, key, text string) (size intent.Bytes, ok bool) {
	m := sizeForm().FindStringSubmatch(strings.ToLower(text))
	if m != nil && m[2] != "" {
		m[1] += strings.ToUpper(m[2]) + "iB"
	}
	if m == nil || size.UnmarshalText([]byte(m[1])) != nil {
		s.differ(at, key, "%s: %s is not a size such as 512m or 2g", key, quote(text))
		return 0, false
	}
	return size, true
}

// fileMode returns permissions in octal. A file may also have them in decimal, as 256 or 292.
func fileMode(text string) string {
	mode, err := strconv.ParseUint(strings.TrimPrefix(text, "0o"), 8, 12)
	if !strings.HasPrefix(text, "0") && (err != nil || mode&0o400 == 0) {
		mode, err = strconv.ParseUint(text, 10, 12)
	}
	if err != nil {
		return text // empty, or the validation names it
	}
	return "0" + strconv.FormatUint(mode|0o10000, 8)[2-min(mode>>9, 1):]
}
