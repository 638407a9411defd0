//go:build linux

package nspawn

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/internal/spec/hardening"
)

// TestSandboxedAppsOnARealHost uses the image of the cookbook. Engine lets PID 1 attach BPF programs, as on a real host.
func TestSandboxedAppsOnARealHost(t *testing.T) {
	t.Parallel()
	_, packages := chosenRecipes()
	h := Boot(t, Options{Packages: packages, Engine: true})
	startPackagedAgent(t, h, "--driver", "systemd")

	const query = `curl -fsS http://localhost:9090/api/v1/query -d query=up -d time=$(cat /tmp/then) | grep -q '"1"'`
	for _, server := range []hardenedServer{
		{unit: "redis-server", write: "redis-cli set kept 42 | grep -q OK", read: "redis-cli get kept | grep -qx 42"},
		{unit: "prometheus", write: "date +%s >/tmp/then; " + query, read: query},
	} {
		t.Run(server.unit, func(t *testing.T) { server.checkMovesIn(agent{Host: h, t: t}) })
	}
	t.Run("addresses", func(t *testing.T) { checkAddressFilter(agent{Host: h, t: t}) })
}

// TestSandboxTestsPassOnDebian13 repeats the driver's tests of the sandbox with a later systemd, and with BPF.
func TestSandboxTestsPassOnDebian13(t *testing.T) {
	t.Parallel()
	h := Boot(t, Options{Debian: Debian13, Engine: true})
	runTests(t, h, "internal/workload/systemd", "TestSandboxLoosensNothing", "-test.v", "-test.run=Sandbox")
}

// hardenedServer is a unit of Debian, with scripts that store a value and find it again.
type hardenedServer struct{ unit, write, read string }

func (s hardenedServer) checkMovesIn(a agent) {
	succeeds := func(script string) {
		a.t.Helper()
		a.await(script, func() error { _, err := a.try("sh", "-ec", script); return err })
	}
	a.must("sed", "-i", "s/scrape_interval: .*/scrape_interval: 1s/; s/scrape_timeout: .*/scrape_timeout: 1s/", "/etc/prometheus/prometheus.yml")
	a.must("systemctl", "start", s.unit)
	succeeds(s.write)
	unitRating, unitSettings := a.exposureOf(s.unit), a.sandboxOf(s.unit)
	a.must("systemctl", "stop", s.unit)

	a.must("sh", "-ec", "systemctl cat $0 | ganglion convert - >/tmp/$0.hcl; ganglion apply /tmp/$0.hcl", s.unit)
	succeeds(s.read)
	a.must("systemctl", "daemon-reload")
	copyUnit := a.must("systemctl", "show", "--value", "--property=Id", "ganglion-"+s.unit+"-0-*")
	appRating, appSettings := a.exposureOf(copyUnit), a.sandboxOf(copyUnit)
	if a.t.Logf("exposure of the unit %.1f, of the app %.1f", unitRating, appRating); appRating > unitRating {
		a.t.Error(a.must("systemd-analyze", "security", "--no-pager", copyUnit))
	}
	if lost := slices.DeleteFunc(unitSettings, func(word string) bool { return slices.Contains(appSettings, word) }); len(lost) > 0 {
		a.t.Errorf("the app lacks %q", lost)
	}

	a.must("ganglion", "restart", s.unit)
	succeeds(s.read)
}

// exposureOf returns the rating of systemd-analyze security. Lower is safer.
func (a agent) exposureOf(unit string) float64 {
	out := a.must("systemd-analyze", "security", "--no-pager", unit)
	m := regexp.MustCompile(`Overall exposure level for \S+ ([\d.]+)`).FindStringSubmatch(out)
	if m == nil {
		a.t.Fatal(out)
	}
	rating, _ := strconv.ParseFloat(m[1], 64)
	return rating
}

// sandboxOf returns KEY=WORD for each word of a unit's sandbox.
func (a agent) sandboxOf(unit string) (words []string) {
	argv := []string{"systemctl", "show", unit}
	for _, key := range hardening.Keys() {
		argv = append(argv, "--property="+key.Name)
	}
	for line := range strings.Lines(a.must(argv...)) {
		key, value, _ := strings.Cut(strings.TrimSpace(line), "=")
		for word := range strings.SplitSeq(value, " ") {
			words = append(words, key+"="+word)
		}
	}
	return words
}

// checkAddressFilter runs an app that admits only 127.0.0.1, with its checks, run.before, a secret in an argument, exec and run.
func checkAddressFilter(a agent) {
	a.must("sh", "-ec", "printf hunter2 | ganglion secret set cache-password")
	a.must("ganglion", "apply", a.file(`app "cache" {
  run {
    before  = ["redis-cli", "--version"]
    command = ["redis-server", "--port", "7000", "--requirepass", "${secret.cache-password.value}"]
  }
  secret "cache-password" {}
  port "redis" { static = 7000 }
  check "tcp" {}
  check "exec" { command = ["redis-cli", "-p", "7000", "ping"] }
  update { healthy_for = "1ms" }
  sandbox {
    ip_address_deny  = ["any"]
    ip_address_allow = ["127.0.0.1"]
    no_exec_paths    = ["/"]
    exec_paths       = ["/usr/bin/redis-server", "/usr/bin/redis-cli", "/usr/bin/curl", "/usr/lib"]
    device_policy    = "strict"
  }
}`))

	const request = "curl -sS --connect-timeout 0.5 -o /dev/null http://%s:%d"
	if out, _ := a.try("sh", "-c", fmt.Sprintf(request, "127.0.0.2", 7000)+" --interface 127.0.0.2; echo status $?"); !strings.HasSuffix(out, "status 28") {
		a.t.Errorf("a denied client: %s", out)
	}
	for _, command := range []string{"exec", "run"} {
		prefix := "ganglion " + command + " cache -- "
		a.must("sh", "-ec", prefix+fmt.Sprintf(request, "127.0.0.1", 9090))
		if out, err := a.try("sh", "-ec", prefix+fmt.Sprintf(request, "127.0.0.2", 9090)); err == nil || !strings.Contains(out+err.Error(), "(28)") {
			a.t.Errorf("%s reaches a denied address: %v, %s", command, err, out)
		}
	}
	if out := a.must("script", "-qec", "ganglion exec -it cache -- redis-cli --version", "/dev/null"); !strings.Contains(out, "redis-cli") {
		a.t.Errorf("a command with a terminal: %s", out)
	}
}
