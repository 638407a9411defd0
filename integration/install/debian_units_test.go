//go:build linux

package install

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/intent/hcl"
	"github.com/ganglion-mesh/ganglion/internal/load/units"
	"github.com/ganglion-mesh/ganglion/internal/spec/hardening"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

var serverPackages = strings.Fields(`apache2 beanstalkd bind9 caddy certbot chrony coturn cron dnsmasq docker-registry dovecot-core etcd-server
	fail2ban haproxy knot lighttpd logrotate memcached minidlna mosquitto nats-server nginx-common nsd openssh-server pgbouncer privoxy
	prometheus prometheus-node-exporter prosody radicale redis-server rsync squid supervisor tinyproxy tomcat10 tor transmission-daemon unbound varnish vsftpd`)

// downloadUnits unpacks the units and the environment files of packages into the directory $0.
const downloadUnits = `mkdir -p "$0/debs"; cd "$0/debs"; apt-get download -qq "$@"
for deb in *.deb; do dpkg-deb --fsys-tarfile $deb | tar x -C .. --wildcards '*/systemd/system/*' './etc/default/*' 2>/dev/null || true; done
cd ..; rm -r debs; mkdir -p lib usr; cp -r usr/lib/. lib 2>/dev/null || true; rm -r usr`

// debianUnits returns a root directory that has the units of serverPackages in /lib/systemd/system.
func debianUnits(t *testing.T) string {
	tiertest.Heavy(t, "downloads packages")
	if _, err := exec.LookPath("apt-get"); err != nil {
		t.Skip("needs apt-get")
	}
	return tiertest.Cached(t, fmt.Sprint("debian-units-", len(serverPackages)), func(dir string) error {
		return tiertest.Run("/", append([]string{"sh", "-ec", downloadUnits, dir}, serverPackages...)...)
	})
}

func TestDebianUnitsConvert(t *testing.T) {
	root := debianUnits(t)
	machine := units.ThisMachine()
	machine.Root = os.DirFS(root)
	services, _ := filepath.Glob(root + "/lib/systemd/system/*.service")
	timers, _ := filepath.Glob(root + "/lib/systemd/system/*.timer")

	converted := 0
	for _, file := range append(services, timers...) {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		result, err := units.Convert([]units.File{{Path: strings.TrimPrefix(file, root), Text: text}}, machine, false)
		if err != nil {
			if !regexp.MustCompile(`^\S+: (Type=forking|it is a template|its only command is true|ExecStartPre=: a command runs as root)[^\n]*$`).MatchString(err.Error()) {
				t.Error(err)
			}
			continue
		}

		converted++
		if intents, err := hcl.Parse(file, result.HCL); err != nil || intents.Validate() != nil {
			t.Errorf("%s: %v", file, errors.Join(err, intents.Validate()))
		}
		kept := hardening.Read(result.Apps[0].Sandbox)
		for _, m := range regexp.MustCompile(`(?m)^(Protect\w+|SystemCallFilter|PrivateDevices)=(yes|true|strict|full|[@~])`).FindAllStringSubmatch(string(text), -1) {
			if !slices.ContainsFunc(kept, func(s hardening.Setting) bool { return s.Name == m[1] }) {
				t.Errorf("%s: the app lacks %s: %v", file, m[0], result.Risks())
			}
		}
	}
	if t.Logf("%d of %d units convert", converted, len(services)+len(timers)); converted < 30 {
		t.Error("too few")
	}
}

// checkPrivateUserMovesIn moves in a unit whose StateDirectory is a link, with its protection.
func checkPrivateUserMovesIn(h *host) {
	h.write("/etc/systemd/system/tally.service", `[Service]
DynamicUser=yes
StateDirectory=tally
ProtectHostname=yes
ExecStart=/bin/sh -c 'echo run >>/var/lib/tally/runs; exec sleep 1000'
`, 0o644)
	h.must("systemctl", "start", "tally")
	h.await(func() error { return runScript(h, "test -s /var/lib/tally/runs") })
	h.must("systemctl", "stop", "tally")

	h.must("sh", "-ec", "systemctl daemon-reload; systemctl cat tally | ganglion convert - >/root/tally.hcl; ganglion apply --copy-data /root/tally.hcl")

	if runs := h.must("ganglion", "exec", "tally", "--", "cat", "/var/lib/tally/runs"); strings.Count(runs, "run") != 2 {
		h.t.Errorf("the app has the runs %q", runs)
	}
	if got := h.must("systemctl", "show", "--property=ProtectHostname", "ganglion-tally-*"); !strings.Contains(got, "=yes") {
		h.t.Errorf("the copy has %q", got)
	}
}
