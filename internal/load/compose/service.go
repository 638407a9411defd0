package compose

import (
	"cmp"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/lib/lazyregexp"
	"github.com/ganglion-mesh/ganglion/internal/load/compose/model"
)

// composeKeyHandler is a function that converts one Compose key, and stores the result in the service's app.
type composeKeyHandler func(*service, *model.Node)

// composeKeyHandlers maps Compose keys to their conversion functions. nil marks a key that is converted elsewhere.
type composeKeyHandlers map[string]composeKeyHandler

// readKeys converts the entries of a YAML mapping, and reports keys that have no conversion function as unsupported. prefix
// is the path of the mapping.
func (s *service) readKeys(n *model.Node, prefix string, handlers composeKeyHandlers) {
	for _, e := range n.All() {
		switch read, ok := handlers[e.Key]; {
		case e.Empty(), strings.HasPrefix(e.Key, "x-"):
		case !ok:
			s.reportUnsupported(e, prefix)
		case read != nil:
			read(s, e)
		}
	}
}

// nestedKeysHandler returns a function that converts a nested YAML mapping, such as deploy.resources, key by key.
func nestedKeysHandler(prefix string, handlers composeKeyHandlers) composeKeyHandler {
	return func(s *service, n *model.Node) { s.readKeys(n, prefix, handlers) }
}

// handlerThatSetsAppField returns a function that converts a Compose key by setting a field of the app. A value that makes the app
// invalid is reported instead.
func handlerThatSetsAppField(setField func(a *intent.App, n *model.Node)) composeKeyHandler {
	return func(s *service, n *model.Node) {
		s.updateAppOrReportKey(n.Pos, n.Key, func(a *intent.App) { setField(a, n) })
	}
}

// acceptOnly handles a Compose key that ganglion cannot configure, such as runtime. The listed values match what ganglion
// does anyway, and pass silently. Any other value is reported as unsupported.
func acceptOnly(values ...string) composeKeyHandler {
	return func(s *service, n *model.Node) {
		if !slices.Contains(values, n.Text) && n.Text != "" {
			s.reportUnsupported(n, "")
		}
	}
}

// readService converts the keys that do not depend on other services.
func readService(s *service) {
	s.readKeys(s.source, "", composeKeyHandlers{
		"image": nil, "build": nil, // converted by readImage
		"command": nil, "entrypoint": nil, "environment": nil, "env_file": nil, // converted by readCommandAndEnv
		"network_mode": nil, "networks": nil, "links": nil, "container_name": nil, // converted by readNetworkMode and declareServiceNetworks
		"depends_on": nil, "restart": nil, "profiles": nil, "volumes_from": nil,

		"ports": readPorts, "expose": readExpose, "volumes": readVolumes, "healthcheck": readHealthcheck,
		"deploy": readDeploy, "scale": readReplicas, "cpus": readCPUs, "mem_limit": readMemory,
		"stop_signal": readStopSignal, "stop_grace_period": readStopGrace,
		"cap_add": readCapabilities, "devices": readDevices, "pid": readPID, "ulimits": readUlimits,
		"user":        handlerThatSetsAppField(func(a *intent.App, n *model.Node) { a.Run.User = strings.TrimSuffix(n.Text, ":") }),
		"working_dir": handlerThatSetsAppField(func(a *intent.App, n *model.Node) { a.Run.Dir = n.Text }),
		"privileged":  handlerThatSetsAppField(func(a *intent.App, n *model.Node) { a.Run.Privileged = n.True() }),

		"secrets": readSecrets, "configs": readConfigs,
		"tmpfs": readTmpfs, "shm_size": readShmSize,
		"hostname": readHostname, "extra_hosts": readExtraHosts, "sysctls": readSysctls,
		"cap_drop": readDroppedCapabilities, "security_opt": readSecurityOptions,
		"init":      handlerThatSetsAppField(func(a *intent.App, n *model.Node) { a.Run.Init = n.True() }),
		"read_only": handlerThatSetsAppField(func(a *intent.App, n *model.Node) { a.Run.ReadOnly = n.True() }),
		"group_add": handlerThatSetsAppField(func(a *intent.App, n *model.Node) { a.Run.Groups = itemTexts(n) }),
		"dns":       handlerThatSetsAppField(func(a *intent.App, n *model.Node) { a.Run.DNS = itemTexts(n) }),

		"tty": readTerminal, "stdin_open": readTerminal, "domainname": readDomainName, "pull_policy": readPullPolicy,

		"platform": readPlatform, "runtime": acceptOnly("runc", "crun"), "ipc": acceptOnly("private", "shareable"),
		"cgroup": acceptOnly("private"), "userns_mode": acceptOnly("host"), "isolation": acceptOnly("default"), "use_api_socket": acceptOnly("false"),
	})
}

// harmlessKeys lists the keys that do not change what a service does, by their path in a service.
var harmlessKeys = strings.Fields(`labels label_file annotations logging pull_refresh_after develop attach
	mac_address storage_opt cgroup_parent blkio_config pids_limit oom_score_adj oom_kill_disable
	mem_reservation mem_swappiness memswap_limit cpu_shares cpu_count cpu_percent cpu_period cpu_quota cpuset
	healthcheck.start_interval
	deploy.labels deploy.endpoint_mode deploy.rollback_config deploy.placement.max_replicas_per_node
	deploy.resources.limits.pids deploy.resources.reservations.cpus deploy.resources.reservations.memory
	deploy.restart_policy.delay deploy.restart_policy.max_attempts deploy.restart_policy.window
	deploy.update_config.delay deploy.update_config.max_failure_ratio
	build.tags build.cache_to build.cache_from build.provenance build.sbom build.isolation build.platforms
	networks.priority networks.gw_priority networks.mac_address networks.driver_opts`)

const gpuAdvice = "list the files of the GPU in devices, such as /dev/dri/renderD128"

// adviceByKey explains why a key cannot be honoured, by its path in a service.
var adviceByKey = map[string]string{
	"gpus": gpuAdvice, "deploy.resources.reservations.devices": gpuAdvice,
	"runtime":        "ganglion runs an image as a Linux process, and has no other runtime",
	"platform":       "a copy runs the Linux image for the architecture of its host",
	"ipc":            "each copy has its own IPC namespace; for a larger /dev/shm, set shm_size",
	"external_links": "join an external network in both projects",
	"post_start":     "run the command in the entrypoint, or as a service that depends on this one",
	"pre_stop":       "let the entrypoint handle the stop signal",
	"use_api_socket": noEngineReason,
}

// reportUnsupported reports a key that ganglion has no equivalent for. prefix is the path of the key's mapping.
func (s *service) reportUnsupported(n *model.Node, prefix string) {
	if key := prefix + n.Key; slices.Contains(harmlessKeys, key) {
		s.noteIgnored(key)
	} else {
		s.reportDifference(n.Pos, key, "%s cannot be honoured: %s", clip.Quoted(key), cmp.Or(adviceByKey[key], "ganglion has no equivalent"))
	}
}

// updateAppOrReportKey applies a change to the app if the app stays valid, and reports whether it did. Otherwise it records
// that the key cannot be honoured.
func (s *service) updateAppOrReportKey(pos model.Pos, key string, change func(*intent.App)) bool {
	err := s.updateAppIfValid(change)
	if err != nil {
		s.reportDifference(pos, key, "%s cannot be honoured: %s", key, firstReason(err))
	}
	return err == nil
}

// updateAppIfValid applies a change to the app. If the app would be invalid, it leaves the app unchanged and returns the error.
func (s *service) updateAppIfValid(change func(*intent.App)) error {
	if s.project.hasTooManyFindings() {
		return nil // the project is refused anyway
	}

	// Work on a clone of the app, so that an invalid change can be discarded.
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

// hasNoCopies reports whether the app's count is 0.
func (s *service) hasNoCopies() bool { return s.app.Count != nil && *s.app.Count == 0 }

// itemTexts returns the texts of the items of a sequence.
func itemTexts(n *model.Node) (list []string) {
	for _, item := range n.All() {
		list = append(list, item.Text)
	}
	return list
}

// parseNumber parses a non-negative integer. For any other value, it reports the key as unusable and returns false.
func (s *service) parseNumber(n *model.Node) (int, bool) {
	number, err := strconv.Atoi(n.Text)
	if err != nil || number < 0 {
		s.reportDifference(n.Pos, n.Key, "%s: %s is not a whole number from 0 up", n.Key, quote(n.Text))
		return 0, false
	}
	return number, true
}

// weeksAndDays matches the units that Compose takes beyond those of Go.
var weeksAndDays = lazyregexp.New(`^(?:([0-9]{1,4})w)?(?:([0-9]{1,4})d)?`)

// parseDuration parses a Compose duration. In an app, zero means the default, so 0s becomes 1ms.
func (s *service) parseDuration(n *model.Node) (intent.Duration, bool) {
	m := weeksAndDays().FindStringSubmatch(n.Text)
	weeks, _ := strconv.Atoi(m[1]) // 0 if it is absent
	days, _ := strconv.Atoi(m[2])
	d, err := time.ParseDuration(cmp.Or(n.Text[len(m[0]):], "0"))
	span := intent.Duration(d) + intent.Duration(7*weeks+days)*24*intent.Hour
	if err != nil || span < 0 || span > intent.MaxSpan {
		s.reportDifference(n.Pos, n.Key, "%s: %s is not a duration such as 30s or 1m30s, of at most 30 days", n.Key, quote(n.Text))
		return 0, false
	}
	return max(span, intent.Millisecond), true
}

var sizeForm = lazyregexp.New(`^([0-9.]+) ?(?:([kmgt])i?)?b?$`)

// parseSize parses a Compose size, whose units are all powers of 1024.
func (s *service) parseSize(pos model.Pos, key, text string) (size intent.Bytes, ok bool) {
	m := sizeForm().FindStringSubmatch(strings.ToLower(text))
	if m != nil && m[2] != "" {
		m[1] += strings.ToUpper(m[2]) + "iB"
	}
	if m == nil || size.UnmarshalText([]byte(m[1])) != nil {
		s.reportDifference(pos, key, "%s: %s is not a size such as 512m or 2g", key, quote(text))
		return 0, false
	}
	return size, true
}

// fileMode converts permissions to octal. A Compose file may also write them in decimal, as 256 or 292.
func fileMode(text string) string {
	mode, err := strconv.ParseUint(strings.TrimPrefix(text, "0o"), 8, 12)
	if !strings.HasPrefix(text, "0") && (err != nil || mode&0o400 == 0) {
		mode, err = strconv.ParseUint(text, 10, 12)
	}
	if err != nil {
		return text // the text is empty or invalid; App.Validate reports an invalid mode
	}
	return "0" + strconv.FormatUint(mode|0o10000, 8)[2-min(mode>>9, 1):]
}
