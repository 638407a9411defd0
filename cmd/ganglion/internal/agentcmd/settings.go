//go:build linux

package agentcmd

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
)

// settingKind is the type of a setting's value: text, boolean, list or map.
type settingKind int

const (
	kindText settingKind = iota
	kindBool
	kindList
	kindMap
)

// setting is one key of the agent's configuration: the same in the file
// (data_dir), as a flag (--data-dir) and in the environment (GANGLION_DATA_DIR).
type setting struct {
	key   string
	kind  settingKind
	usage string
}

func (s setting) flagName() string { return strings.ReplaceAll(s.key, "_", "-") }
func (s setting) envName() string  { return "GANGLION_" + strings.ToUpper(s.key) }

var knownSettings = []setting{
	{"name", kindText, "name of this host, unique in the mesh (default: first label of the hostname)"},
	{"data_dir", kindText, "where the agent keeps its state (default /var/lib/ganglion)"},
	{"socket", kindText, "path of the local API (default /run/ganglion/agent.sock)"},
	{"bind", kindText, "address to listen on (default 0.0.0.0)"},
	{"advertise", kindText, "address by which others reach this host (default: first private address)"},
	{"init", kindBool, "create a mesh if the data directory has none"},
	{"seeds", kindList, "members to join through, with token_file: HOST[:PORT],…"},
	{"token_file", kindText, "file with the token for joining by seeds"},
	{"labels", kindMap, "labels of this host, for placement: zone=a,…"},
	{"voter", kindText, "auto or never (default auto)"},
	{"ports", kindMap, "gossip=7946,mesh=7947,nats=4222,nats_cluster=6222; 0 is any free one"},
	{"port_range", kindText, "dynamic ports of copies (default 20000-29999)"},
	{"nats", kindList, "embedded, or nats://… of existing servers (default embedded)"},
	{"nats_ca", kindText, "PEM file with the authorities of the servers in nats (default: the system's)"},
	{"nats_creds", kindText, "file with credentials for the servers in nats"},
	{"nats_stream", kindBool, "keep events in a JetStream stream, for durable consumers (default false)"},
	{"nats_stream_age", kindText, "how long the stream keeps an event (default 7d)"},
	{"nats_stream_size", kindText, "size of the stream, on each voter (default 256MiB)"},
	{"http", kindText, "IP:PORT at which to serve metrics and health, without authentication (default off)"},
	{"artifact_cache", kindText, "disk space for packages, apart from those in use (default 10GiB)"},
	{"artifact_rate", kindText, "limit on package downloads, per second: 20MiB (default unbounded)"},
	{"driver", kindText, "auto, systemd or process (default auto)"},
	{"services", kindText, "how this host provides service addresses: auto, kernel, forward or off (default auto)"},
	{"dns", kindText, "names of service addresses in /etc/hosts and DNS: auto or off (default auto)"},
	{"firewall", kindText, "add rules for own networks to iptables, ufw and firewalld: auto or off (default auto)"},
	{"allow_host_blocks", kindBool, "take the keys that are not set here from the host blocks of the mesh (default true for a new host)"},
	{"allow_run", kindBool, "let reflexes and senses run commands on this host (default false)"},
	{"allow_reboot", kindBool, "let ganglion reboot reboot this host (default false)"},
	{"allow_upgrade", kindBool, "let ganglion upgrade install packages of ganglion on this host (default false)"},
	{"reflex_addresses", kindMap, "networks of which reflexes may take addresses over, with the interface: 10.0.0.0/24=eth0,… (default none)"},
	{"host_paths", kindList, "paths of this host at and below which apps may mount; PATH:ro allows only reading (default none)"},
	{"local_repairs", kindList, "command lines and systemd units that reflexes may use without a leader (default none)"},
	{"reflex_units", kindList, "systemd units of this host that reflexes may restart, stop, signal and throttle (default none)"},
}

func findSetting(key string) (setting, bool) {
	i := slices.IndexFunc(knownSettings, func(s setting) bool { return s.key == key })
	if i < 0 {
		return setting{}, false
	}
	return knownSettings[i], true
}

// settingValue is the value of one setting. For error messages, it also records which file, flag or variable set it.
type settingValue struct {
	text   string
	on     bool
	list   []string
	pairs  map[string]string
	origin string
}

// parseValue parses a setting from the text of a flag or an environment variable. Lists and maps may be comma-separated, or
// use the HCL syntax of the configuration file.
func (s setting) parseValue(text, origin string) (settingValue, error) {
	text = unquoted(strings.TrimSuffix(text, "\r")) // some readers of environment files keep the quotes and the carriage return
	if s.kind == kindMap && strings.HasPrefix(text, "{") || s.kind == kindList && strings.HasPrefix(text, "[") && strings.Contains(text, `"`) {
		return s.parseHCL(text, origin)
	}

	v := settingValue{origin: origin}
	switch s.kind {
	case kindBool:
		on, err := strconv.ParseBool(text)
		if err != nil {
			return v, fmt.Errorf("%s: %q: want true or false", origin, text)
		}
		v.on = on
	case kindList:
		for _, part := range textfile.SplitList(text) {
			v.list = append(v.list, unquoted(part))
		}
	case kindMap:
		v.pairs = map[string]string{}
		for _, part := range textfile.SplitList(text) {
			key, val, ok := strings.Cut(part, "=")
			key, val = unquoted(strings.TrimSpace(key)), unquoted(strings.TrimSpace(val))
			if !ok || key == "" {
				return v, fmt.Errorf("%s: %q: want key=value,…", origin, part)
			}
			v.pairs[key] = val
		}
	default:
		v.text = text
	}
	return v, nil
}

// unquoted removes one pair of quotes that encloses all of s.
func unquoted(s string) string {
	for _, q := range []string{`"`, `'`} {
		if strings.HasPrefix(s, q) && strings.HasSuffix(s, q) && strings.Count(s, q) == 2 {
			return s[1 : len(s)-1]
		}
	}
	return s
}

// settingValues maps the keys of settings to their values.
type settingValues map[string]settingValue

// overriddenBy merges two layers of settings into a new map. Where both have a key, the argument wins.
func (v settingValues) overriddenBy(overrides settingValues) settingValues {
	out := settingValues{}
	for _, m := range []settingValues{v, overrides} {
		for key, val := range m {
			out[key] = val
		}
	}
	return out
}

// readEnvSettings reads the settings that the environment has. An empty variable counts
// as absent.
func readEnvSettings(getenv func(string) string) (settingValues, error) {
	out := settingValues{}
	for _, s := range knownSettings {
		text := getenv(s.envName())
		if text == "" {
			continue
		}
		v, err := s.parseValue(text, s.envName())
		if err != nil {
			return nil, err
		}
		out[s.key] = v
	}
	return out, nil
}
