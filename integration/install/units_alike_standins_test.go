//go:build linux

package install

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// standIns are the programs of testdata/standin.py on a host, one in the place of each server.
type standIns struct {
	*host
	names  []string
	unread []standInReport
	pids   map[string]int // of the last start, by name
}

type standInReport struct {
	Name  string `json:"standin"`
	Kind  string
	Pid   int
	Text  string
	Facts map[string]string
}

// The signals by which a stand-in takes orders.
const (
	orderPing     = "RTMIN+1"
	orderDescribe = "RTMIN+2"
	orderFork     = "RTMIN+3"
	orderSucceed  = "RTMIN+4"
	orderFail     = "RTMIN+5"
)

// prepareForStandIns makes what the stand-ins try to reach, and what the packages of some units make.
const prepareForStandIns = `mkdir -pm777 /usr/open /etc/open /var/open /home/open /usr/lib/modules/open /var/lib/haproxy/dev
mkdir -p /opt/standins /etc/systemd/system/redis-server.service.d
cp /bin/true /opt/standins/; touch /etc/rsyncd.conf
echo 'f /tmp/shared' >/etc/tmpfiles.d/standins.conf
# Redis may run only its own program, and a stand-in needs two interpreters.
printf '[Service]\nExecPaths=/usr/bin\n' >/etc/systemd/system/redis-server.service.d/interpreters.conf
useradd --system mosquitto
`

// standInWrapper reads the ignored signals, because Python changes them at its start.
const standInWrapper = `#!/bin/sh
exec /usr/bin/python3 -IS /opt/standin.py %s $(sed -n s/^SigIgn://p /proc/$$/status) "$0" "$@"
`

// installStandIns installs units from root with their users and directories, and with a stand-in for each program.
func installStandIns(h *host, root string, names []string) *standIns {
	files, script := h.t.TempDir(), prepareForStandIns
	put := func(name, text string, mode os.FileMode) {
		name = filepath.Join(files, regexp.MustCompile(`^/lib`).ReplaceAllString(name, "/usr/lib"))
		if err := cmp.Or(os.MkdirAll(filepath.Dir(name), 0o755), os.WriteFile(name, []byte(text), mode)); err != nil {
			h.t.Fatal(err)
		}
	}

	for _, name := range names {
		unit, err := os.ReadFile(root + "/lib/systemd/system/" + name + ".service")
		if err != nil {
			h.t.Fatal(err)
		}
		put("/lib/systemd/system/"+name+".service", string(unit), 0o644)
		if env, err := os.ReadFile(root + "/etc/default/" + name); err == nil {
			put("/etc/default/"+name, string(env), 0o644)
		}

		config := struct {
			Program, KillSignal string
			Paths               []string
		}{KillSignal: "SIGTERM", Paths: []string{}}
		for _, m := range regexp.MustCompile(`(?m)^(\w+)=[-+]?((\S+).*)`).FindAllStringSubmatch(string(unit), -1) {
			switch key, value, first := m[1], m[2], m[3]; {
			case key == "User":
				script += fmt.Sprintf("id %s || useradd --system --groups=adm --user-group %[1]s\n", value)
			case key == "KillSignal":
				config.KillSignal = value
			case key == "WorkingDirectory", strings.HasPrefix(key, "ReadWrite"):
				config.Paths = append(config.Paths, strings.Fields(value)...)
				script += "mkdir -pm777 " + value + "\n"
			case key == "StateDirectory":
				config.Paths = append(config.Paths, "/var/lib/"+value)
			case key == "LogsDirectory":
				config.Paths = append(config.Paths, "/var/log/"+value)
			case key == "CacheDirectory":
				config.Paths = append(config.Paths, "/var/cache/"+value)
			case key == "RuntimeDirectory":
				config.Paths = append(config.Paths, "/run/"+value)
			case key == "ExecStart":
				config.Program = first
				fallthrough
			case strings.HasPrefix(key, "Exec") && key != "ExecPaths" && path.Dir(first) != "/bin":
				put(first, fmt.Sprintf(standInWrapper, name), 0o755)
			}
		}
		text, _ := json.Marshal(config) // it has only strings
		put("/opt/standins/"+name+".json", string(text), 0o644)
	}

	h.CopyIn(h.t, "testdata/standin.py", "/opt/standin.py", 0o644)
	if err := tiertest.Run("/", "cp", "-r", files+"/.", h.Path("/")); err != nil {
		h.t.Fatal(err)
	}
	h.must("sh", "-ec", script+"systemctl daemon-reload")
	return &standIns{host: h, names: names, pids: map[string]int{}}
}

// readJournal appends the new reports to s.unread.
func (s *standIns) readJournal() {
	for line := range strings.Lines(s.must("sh", "-ec", "journalctl --sync; journalctl --boot --all --output=cat --cursor-file=/run/standins.cursor")) {
		var r standInReport
		if json.Unmarshal([]byte(line), &r) != nil || r.Name == "" {
			continue
		}
		if s.unread = append(s.unread, r); r.Kind == "start" {
			s.pids[r.Name] = r.Pid
		}
	}
}

// take returns the unread reports of a kind, by name.
func (s *standIns) take(kind string) map[string][]standInReport {
	s.readJournal()
	taken := map[string][]standInReport{}
	s.unread = slices.DeleteFunc(s.unread, func(r standInReport) bool {
		if r.Kind == kind {
			taken[r.Name] = append(taken[r.Name], r)
		}
		return r.Kind == kind
	})
	return taken
}

// awaitEach waits for a report of a kind from each stand-in.
func (s *standIns) awaitEach(kind string) map[string]standInReport {
	s.t.Helper()
	got := map[string]standInReport{}
	s.await(func() error {
		for name, list := range s.take(kind) {
			got[name] = list[0]
		}
		silent := slices.DeleteFunc(slices.Clone(s.names), func(name string) bool { return got[name].Kind != "" })
		return errorIf(len(silent) > 0, fmt.Sprint("no report ", kind, " from ", silent))
	})
	return got
}

func (s *standIns) signalEach(signal string) {
	argv := []string{"kill", "-s", signal}
	for pid := range maps.Values(s.pids) {
		argv = append(argv, strconv.Itoa(pid))
	}
	s.must(argv...)
}
