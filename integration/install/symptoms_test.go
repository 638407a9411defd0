//go:build linux

package install

import (
	"cmp"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/integration/nspawn"
)

var allSymptoms = flag.Bool("symptoms", false, "provoke the condition of each rule in examples/symptoms")

const (
	symptomsDir = repo + "/examples/symptoms/"
	// stablePeriod is how long a rule must be well until its next incident is a new one.
	stablePeriod = 70 * time.Second
	// symptomLimit bounds the time until a rule has worked on three hosts.
	symptomLimit = 5 * time.Minute

	// messageLog is a webhook on each host that appends to a file.
	messageLog = `import http.server
class Handler(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        open("/srv/messages", "ab").write(self.rfile.read(int(self.headers["Content-Length"])) + b"\n")
        self.send_response(204); self.end_headers()
http.server.HTTPServer(("127.0.0.1", 8099), Handler).serve_forever()`
	notifyLog = `notify "log" {
  url   = "http://127.0.0.1:8099/"
  after = "1s"
  level = "warning"
}
app "db" {
  per_host = true
  run { command = ["sleep", "86423"] }
  update { healthy_for = "200ms" }
}
`
	patientApp = `app %q {
  count = 3
  run { command = ["python3", "/opt/patient.py", "%d", "/etc/web/web.conf"] }
  port "http" { static = %[2]d }
  update { healthy_for = "200ms" }
  stop { grace = "2s" }
  %s
}
`
)

var clinicHost = nspawn.Options{Packages: []string{"curl"}}

func TestBuildHostImageForFaultRepairTests(t *testing.T) { nspawn.Prepare(t, clinicHost) }

// A leak in three copies is fixed copy by copy, with no failed request. A host brings its own link up.
func TestReflexesHealThreeHosts(t *testing.T) {
	t.Parallel() // it waits most of the time
	leak := appSymptoms[0]
	c := openClinic(t, "r", leak, linkSymptom)
	stop := c.request(leak.port)
	c.treat("on all hosts", []symptom{leak}, c.hosts)
	if stop(); c.served.Load() == 0 {
		t.Error("no request was served")
	}
	c.treat("on one host", []symptom{linkSymptom}, c.hosts[2:])
	c.admin.hostsAlive(3)
}

// Each rule of the library meets its condition on one host, on all three, a second time, and on a host
// that is cut off. Several meshes share the rules, because a host allows 20 actions in ten minutes.
func TestEachLibraryRuleHandlesItsFaultOnRealHosts(t *testing.T) {
	if !*allSymptoms {
		t.Skip("takes minutes: asked for by -symptoms")
	}
	for name, list := range map[string][]symptom{"apps": appSymptoms, "hosts": hostSymptoms, "reports": reportedSymptoms, "link": {linkSymptom}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := openClinic(t, name, list...)
			c.treat("on one host", list, c.hosts[:1])

			list = slices.DeleteFunc(slices.Clone(list), func(s symptom) bool { return s.onlyOnce })
			for _, round := range []string{"on all hosts", "a second time"} {
				time.Sleep(stablePeriod)
				c.treat(round, list, c.hosts)
			}

			time.Sleep(stablePeriod)
			alone := c.hosts[2]
			c.cutOff(alone)
			c.treat("cut off", list, c.hosts[2:])
			c.sh("ip -n $0 link set to$1 master br0", c.lan, alone.addr)
			c.admin.hostsAlive(3)
		})
	}
}

func TestEachLibraryRuleHasAFaultScenario(t *testing.T) {
	var want []string
	page, err := os.ReadFile(repo + "/docs/reflexes/symptoms.md")
	for _, s := range slices.Concat(appSymptoms, hostSymptoms, reportedSymptoms, []symptom{linkSymptom}) {
		if want = append(want, symptomsDir+s.rule+".hcl"); !strings.Contains(string(page), "/"+s.rule+".hcl)") {
			t.Errorf("the manual lacks %s (%v)", s.rule, err)
		}
	}
	files, _ := filepath.Glob(symptomsDir + "*")
	if len(files) != len(want) {
		t.Errorf("the library has %q, and the test has %q", files, want)
	}
}

// clinic is three hosts with rules of the library, and the apps and units that these are about.
type clinic struct {
	*fleet
	cut *host // has no leader; may be nil
}

func openClinic(t *testing.T, name string, symptoms ...symptom) *clinic {
	c := &clinic{fleet: bootFleet(t, name, clinicHost)}
	for _, h := range c.hosts {
		h.CopyIn(t, "testdata/patient.py", "/opt/patient.py", 0o644)
		h.CopyIn(t, build(t, oldVersion, "deb"), "/root/ganglion.deb", 0o644)
		h.must("systemd-run", "python3", "-c", messageLog)
		for _, s := range symptoms {
			h.must("bash", "-ec", symptomShell+s.setup)
		}
		h.must("sh", "-ec", "dpkg --install /root/ganglion.deb; systemctl start ganglion") // the image starts no service
	}
	c.form()

	apps, rules := notifyLog, ""
	for _, s := range symptoms {
		app := cmp.Or(s.app, s.rule)
		if s.port != 0 {
			apps += fmt.Sprintf(patientApp, app, s.port, s.extra)
		}
		if s.text != "" {
			rules += s.text
			continue
		}
		rules += c.libraryFile(s.rule, s.edits, strings.NewReplacer(`"copy:web"`, `"copy:`+app+`"`, `("web"`, `("`+app+`"`))
	}
	for _, text := range slices.DeleteFunc([]string{apps, rules}, func(text string) bool { return text == "" }) {
		c.admin.write("/root/next.hcl", text, 0o644)
		c.admin.must("ganglion", "apply", "--detach", "/root/next.hcl")
		c.awaitCalm()
	}
	return c
}

// libraryFile returns a file of the library, with the changes that a user would make.
func (c *clinic) libraryFile(name string, edits []string, apps *strings.Replacer) string {
	text, err := os.ReadFile(symptomsDir + name + ".hcl")
	if err != nil {
		c.Fatal(err)
	}
	for pair := range slices.Chunk(edits, 2) {
		if !strings.Contains(string(text), pair[0]) {
			c.Fatalf("%s.hcl has no %s", name, pair[0])
		}
	}
	return apps.Replace(strings.NewReplacer(edits...).Replace(string(text)))
}

// awaitCalm waits until all apps are steady, and all hosts have the same rules.
func (c *clinic) awaitCalm() {
	const calm = `! ganglion status -o json | grep -E '"state": "(pending|rolling|degraded)"' || exit 1
		test "$(ganglion reflex list -o json | grep -c '"declared"')" = "$(ganglion reflex list --local -o json | grep -c '"declared"')"`
	for _, h := range c.hosts {
		h.await(func() error { return runScript(h, calm) })
	}
}

func runScript(h *host, script string) error {
	if out, err := h.try("bash", "-ec", symptomShell+script); err != nil {
		return fmt.Errorf("%s: %w: %s", h.Name, err, out)
	}
	return nil
}

// cutOff takes a host off the switch, and waits until it has no leader.
func (c *clinic) cutOff(h *host) {
	c.sh("ip -n $0 link set to$1 nomaster", c.lan, h.addr)
	h.await(func() error { return runScript(h, "{ ganglion status 2>&1 || true; } | grep -qi 'no leader'") })
	c.cut = h
}

// treat provokes all symptoms at once on some hosts, and waits until the rules have done their work.
func (c *clinic) treat(round string, symptoms []symptom, hosts []*host) {
	var all sync.WaitGroup
	for _, s := range symptoms {
		all.Go(func() {
			begun, hosts := time.Now(), hosts
			if s.everyHost && c.cut == nil {
				hosts = c.hosts
			}
			if err := c.treatOne(s, hosts); err != nil {
				history, _ := hosts[0].try("bash", "-c", "ganglion reflex show $0; ganglion reflex history $0 | tail -n 25", s.rule)
				c.Errorf("%s, %s: %v\n%s", s.rule, round, err, history)
				return
			}
			c.Logf("%-16s %-14s %v", s.rule, round, time.Since(begun).Round(time.Second))
		})
	}
	all.Wait()
}

func (c *clinic) treatOne(s symptom, hosts []*host) error {
	onEach := func(script string) (err error) {
		for _, h := range hosts {
			err = errors.Join(err, runScript(h, script))
		}
		return err
	}
	sent := c.messagesAbout(s.rule)
	for _, h := range hosts {
		if s.kernel != nil {
			s.kernel(c, h)
		}
	}
	if err := onEach(s.provoke); err != nil {
		return fmt.Errorf("provoke: %w", err)
	}
	if err := poll(func() error { return onEach(s.healed) }); err != nil || s.cure == "" {
		return err
	}

	// The rule calls a person. A host that is cut off can only show that in its own status.
	shown := fmt.Sprintf("{ ganglion status 2>&1 || true; } | grep 'Reflex %s '", s.rule)
	if err := poll(func() error {
		if c.cut == nil && c.messagesAbout(s.rule) == sent {
			return errors.New("no message has come")
		}
		return onEach(shown + ` | grep -q "$(hostname)"`)
	}); err != nil || s.onlyOnce {
		return err
	}
	if err := onEach(s.cure); err != nil {
		return fmt.Errorf("cure: %w", err)
	}
	return poll(func() error { return onEach("! " + shown) })
}

// poll is waittest.Within for a goroutine that may not end the test.
func poll(try func() error) error {
	for end := time.Now().Add(symptomLimit); ; time.Sleep(3 * time.Second) {
		if err := try(); err == nil || time.Now().After(end) {
			return err
		}
	}
}

// messagesAbout counts the messages about a rule that the webhooks of all hosts have got.
func (c *clinic) messagesAbout(rule string) (n int) {
	for _, h := range c.hosts {
		text, _ := os.ReadFile(h.Path("/srv/messages"))
		n += strings.Count(string(text), "Reflex "+rule+" ")
	}
	return n
}

// memoryGroup returns the file that takes processes into a new control group of this machine with a
// limit on memory. The hosts have no memory controller.
func (c *clinic) memoryGroup(bytes int) (procs string) {
	dir, err := os.MkdirTemp("/sys/fs/cgroup/memory", "ganglion-test-")
	if err == nil {
		c.Cleanup(func() { os.Remove(dir) })
		err = os.WriteFile(dir+"/memory.limit_in_bytes", fmt.Append(nil, bytes), 0)
	}
	if err != nil {
		c.Errorf("the test needs the memory controller of cgroup version 1: %v", err)
	}
	return dir + "/cgroup.procs"
}

// limitMemory leaves the copy of thrashing on a host too little memory for its file.
func (c *clinic) limitMemory(h *host) {
	const move = `for pid in $(ip netns pids $0); do ! grep -qaP 'patient.py\x009006' /proc/$pid/cmdline 2>/dev/null || echo $pid >$1; done`
	if out, err := exec.Command("sh", "-ec", move, h.Netns, c.memoryGroup(16<<20)).CombinedOutput(); err != nil {
		c.Errorf("limit the memory of a copy: %v: %s", err, out)
	}
}

// killForMemory makes the kernel kill a process of the test, which all hosts see.
func (c *clinic) killForMemory(*host) {
	if exec.Command("sh", "-c", `echo $$ >$0; exec python3 -c 'b"x" * (256 << 20)'`, c.memoryGroup(16<<20)).Run() == nil {
		c.Error("the kernel has not killed the process")
	}
}
