//go:build linux

package install

import (
	"cmp"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/integration/images"
	"github.com/ganglion-mesh/ganglion/integration/nspawn"
	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/integration/virtual"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

var partialPairs = flag.Int("partial", -1, "run each partial fault alone, and so many pairs of them")

const (
	// faultLasts covers the time to heal, the webhook's delay, and the ingress's first retry of a copy.
	faultLasts = time.Minute
	// calmLasts is how long the test watches a mesh that has returned.
	calmLasts = 20 * time.Second

	switchAddr = "10.88.6.100"

	// wardApps has default settings and no rule. Only lone has one copy. Its check needs the disk, that of web does not,
	// and bare has none.
	wardApps = `app "web" {
  count = 3
  run {
    image   = "/root/fragile.tar"
    command = ["/fragile", "web", "8000"]
    network = "own"
  }
  port "http" {
    static  = 8000
    service = 80
    publish = "8080"
  }
  check "http" { path = "/health" }
  route "web.example.org" { tls = "off" }
}
app "bare" {
  count = 3
  run { command = ["/opt/fragile", "bare", "${port.http}"] }
  port "http" {}
  route "bare.example.org" { tls = "off" }
}
app "lone" {
  run { command = ["/opt/fragile", "lone", "${port.http}"] }
  port "http" {}
  check "http" {}
}
notify "ops" {
  url        = "http://` + switchAddr + `:8099/topic"
  allow_http = true
  format     = "json"
  level      = "warning"
  after      = "15s"
}
`
)

var wardHost = nspawn.Options{Disk: "/var/lib", FileSystem: "ext4"}

// One host takes no connections, and has the only copy of an app. TestMeshRecoversFromPartialFaultsOfNetworkDiskAndCopies has all faults.
func TestHalfBrokenHostIsHealed(t *testing.T) {
	t.Parallel() // it waits most of the time
	openWard(t, "half").suffer(noInbound)
}

// The old leader stays blocked in a write. Only its reports can tell the new leader that lone fails and that bare does not.
func TestOnlyTheBrokenCopyLeavesALeaderWhoseDiskHangs(t *testing.T) {
	t.Parallel() // it waits most of the time
	w := openWard(t, "hung")
	w.ganglion("move", "lone", w.leader.Name)
	w.admin = w.other
	loneRunsElsewhere := func() bool { return w.other.running("fragile lon[e]")+w.victim.running("fragile lon[e]") != "" }
	w.admin.await(func() error { return errorIf(loneRunsElsewhere(), "the former copy of lone still runs") })
	defer hungDisk.cause(w, w.leader, w.other).repair()

	waittest.Within(t, 2*time.Minute, "lone starts on another host", func() error {
		time.Sleep(time.Second) // each command costs the hosts CPU time
		return errorIf(!loneRunsElsewhere(), "it does not run")
	})
	w.admin.await(func() error {
		var hosts []api.Host
		out, err := w.admin.try("ganglion", "hosts", "-o", "json")
		if err := errors.Join(err, json.Unmarshal([]byte(out), &hosts)); err != nil {
			return err
		}
		return errorIf(slices.ContainsFunc(hosts, func(h api.Host) bool { return !h.Reporting }), "a host does not report: "+out)
	})
	for _, h := range w.hosts {
		if running := h.running("fragile bar[e]"); strings.Count(running, " bare ") != 1 {
			t.Errorf("%s runs %q, want its one copy of bare", h.Name, running)
		}
	}
}

// Each fault meets a mesh of its own, alone and in pairs. GANGLION_TEST_SEED draws the pairs.
func TestMeshRecoversFromPartialFaultsOfNetworkDiskAndCopies(t *testing.T) {
	if *partialPairs < 0 {
		t.Skip("takes minutes: make partial runs it")
	}

	var cases [][]partialFault
	for _, f := range partialFaults {
		cases = append(cases, []partialFault{f})
	}
	seed, _ := strconv.ParseUint(os.Getenv("GANGLION_TEST_SEED"), 10, 64)
	t.Logf("seed %d", seed)
	cases = append(cases, drawPairs(rand.New(rand.NewPCG(seed, 1)), *partialPairs)...)

	for i, faults := range cases {
		var names []string
		for _, f := range faults {
			names = append(names, f.name)
		}
		t.Run(strings.Join(names, "+"), func(t *testing.T) {
			if !slices.ContainsFunc(faults, func(f partialFault) bool { return f.loadsMachine }) {
				t.Parallel()
			}
			openWard(t, fmt.Sprintf("p%d-", i)).suffer(faults...)
		})
	}
}

// drawPairs returns pairs of different kinds of faults. Two faults of the network could cut a host
// off, which is the loss of a host.
func drawPairs(random *rand.Rand, n int) (pairs [][]partialFault) {
	for _, a := range partialFaults {
		for _, b := range partialFaults {
			if a.kind != b.kind && !a.loadsMachine && !b.loadsMachine {
				pairs = append(pairs, []partialFault{a, b})
			}
		}
	}
	random.Shuffle(len(pairs), func(i, j int) { pairs[i], pairs[j] = pairs[j], pairs[i] })
	return pairs[:min(n, len(pairs))]
}

// ward is three hosts with the package, three apps under requests, and a webhook.
type ward struct {
	*fleet
	leader, other, victim *host // the victim has the copy of lone

	streams  []*stream
	control  control
	hook     *virtual.Webhook
	messages []message
}

// message is what the webhook has got.
type message struct {
	Text     string
	Troubles []struct{ Key, State, Text, Why string }
}

func openWard(t *testing.T, name string) *ward {
	w := &ward{fleet: bootFleet(t, name, wardHost), hook: &virtual.Webhook{}}
	w.sh("ip -n $0 addr add $1/24 dev br0", w.lan, switchAddr)
	listener, err := rig.ListenIn("/run/netns/"+w.lan, "tcp", switchAddr+":8099")
	if err != nil {
		t.Fatal(err)
	}
	server := &http.Server{Handler: w.hook}
	go server.Serve(listener)
	t.Cleanup(func() { server.Close() })

	program := tiertest.Program(t, fragileProgram)
	content, err := os.ReadFile(program)
	if err != nil {
		t.Fatal(err)
	}
	w.admin.CopyIn(t, images.Variant(t, "static", map[string][]byte{"/fragile": content}), "/root/fragile.tar", 0o644)
	for _, h := range w.hosts {
		h.CopyIn(t, program, "/opt/fragile", 0o755)
		h.CopyIn(t, build(t, oldVersion, "deb"), "/root/ganglion.deb", 0o644)
		h.must("sh", "-ec", "dpkg --install /root/ganglion.deb; systemctl start ganglion") // the image starts no service
	}
	w.form()
	w.admin.write("/root/apps.hcl", wardApps, 0o644)
	w.ganglion("apply", "/root/apps.hcl")

	w.assignRoles()
	w.startStreams()
	return w
}

func (w *ward) assignRoles() {
	var about api.Mesh
	if err := json.Unmarshal([]byte(w.ganglion("mesh", "-o", "json")), &about); err != nil {
		w.Fatal(err)
	}
	at := slices.IndexFunc(w.hosts, func(h *host) bool { return h.Name == about.Leader })
	w.leader, w.other, w.victim = w.hosts[at], w.hosts[(at+1)%3], w.hosts[(at+2)%3]
	w.admin = w.leader

	if w.victim.running("fragile lon[e]") == "" {
		w.ganglion("move", "lone", w.victim.Name)
	}
	for _, h := range w.hosts {
		h.await(func() error {
			if running := h.running("fragil[e] "); !strings.Contains(running, " web ") ||
				!strings.Contains(running, " bare ") || strings.Contains(running, " lone ") != (h == w.victim) {
				return errors.New("it runs " + running)
			}
			return nil
		})
	}
}

// suffer causes faults and repairs them. The first one meets the victim, and the second the other follower.
func (w *ward) suffer(faults ...partialFault) {
	placed := w.processes()
	var harms []harm
	for i, f := range faults {
		on, beside := w.victim, w.other
		if i > 0 {
			on, beside = beside, on
		}
		harms = append(harms, f.cause(w, on, beside))
	}
	begun := time.Now()
	time.Sleep(faultLasts) // the length of the fault, not a wait for anything

	w.judgeRequests(begun, harms)
	w.judgeMessages(harms)
	if w.Failed() {
		status, _ := w.admin.try("sh", "-c", "ganglion status; ganglion hosts")
		w.Log(status)
	}
	if !slices.ContainsFunc(faults, func(f partialFault) bool { return f.kind != harmless }) && w.processes() != placed {
		w.Errorf("a harmless fault has changed the copies from\n%s\nto\n%s", placed, w.processes())
	}

	for _, h := range harms {
		h.repair()
	}
	w.judgeReturn()
}

func (w *ward) processes() (list string) {
	for _, h := range w.hosts {
		list += h.running("fragil[e] ") + "\n"
	}
	return list
}

// judgeRequests wants each stream that a copy can serve to succeed again in time.
func (w *ward) judgeRequests(begun time.Time, harms []harm) {
	var limit, loneLimit, slowest time.Duration
	for _, h := range harms {
		limit, loneLimit = max(limit, h.healsWithin), max(loneLimit, h.healsWithin+h.grace)
	}

	judged := 0
	for _, s := range w.streams {
		if !w.canServe(s, harms) {
			continue
		}
		judged++
		limit := limit
		if s.app == "lone" {
			limit = loneLimit
		}
		last, cause := s.lastFailure()
		if took := last.Sub(begun); took > limit {
			w.Errorf("%s failed %v after the fault, want at most %v: %v", s, took.Round(100*time.Millisecond), limit, cause)
		} else {
			slowest = max(slowest, took)
		}
	}
	w.Logf("the machine has stalled %d times; %d of %d streams could be served; the last request failed after %v",
		len(w.control.stalls(time.Now())), judged, len(w.streams), slowest.Round(100*time.Millisecond))
}

// canServe reports whether a stream has a way to a copy that works. After a single fault of its host,
// lone must have a new copy. After two, the failure gate may keep it in place.
func (w *ward) canServe(s *stream, harms []harm) bool {
	if slices.ContainsFunc(harms, func(h harm) bool { return h.spares != nil && h.spares(s) }) {
		return false
	}
	if len(harms) == 2 && harms[0].cordons && harms[1].cordons {
		return false
	}
	if s.app == "lone" && len(harms) == 1 && harms[0].sickHost != nil {
		return true
	}
	return slices.ContainsFunc(w.hosts, func(to *host) bool {
		works := !slices.ContainsFunc(harms, func(h harm) bool { return h.blocks != nil && h.blocks(s, to) })
		return works && (s.app != "lone" || to == w.victim)
	})
}

// judgeMessages wants a message that names the cause of each fault, and no end of that trouble yet.
func (w *ward) judgeMessages(harms []harm) {
	messages := w.newMessages()
	if !slices.ContainsFunc(harms, func(h harm) bool { return h.named != "" }) && len(messages) > 0 {
		w.Error("a harmless fault has sent a message")
	}

	for _, h := range harms {
		if h.named == "" {
			continue
		}
		cause := regexp.MustCompile(h.named)
		if len(harms) == 2 && harms[0].costsVoter && harms[1].costsVoter {
			cause = regexp.MustCompile(h.named + "|no leader")
		}
		first := slices.IndexFunc(messages, func(m message) bool { return cause.MatchString(m.Text) })
		if first < 0 || first > 0 && len(harms) == 1 {
			w.Errorf("message %d of %d is the first that matches %q", first+1, len(messages), h.named)
			continue
		}
		open := w.openAlerts()
		for _, t := range messages[first].Troubles {
			if cause.MatchString(t.Text+" "+t.Why) && !open[t.Key] {
				w.Errorf("%s was resolved before the repair", t.Key)
			}
		}
	}
}

// judgeReturn wants all troubles to end without a command, no new alarm, and each stream to succeed.
func (w *ward) judgeReturn() {
	repaired, before := time.Now(), len(w.messages)
	w.newMessages()
	waittest.Within(w.T, 5*time.Minute, "the mesh returns", func() error {
		time.Sleep(time.Second) // each command costs the hosts CPU time
		if w.newMessages(); len(w.openAlerts()) > 0 {
			return fmt.Errorf("these alerts are open: %v", w.openAlerts())
		}
		return runScript(w.admin, "ganglion status --check=warning")
	})
	returned := time.Now()
	w.Logf("all troubles have ended %v after the repair", returned.Sub(repaired).Round(time.Second))

	time.Sleep(calmLasts)
	w.newMessages()
	for _, m := range w.messages[before:] {
		for _, t := range m.Troubles {
			if t.State != "resolved" {
				w.Errorf("an alarm has followed the repair: %s %s", t.Text, t.Why)
			}
		}
	}
	for _, s := range w.streams {
		if last, cause := s.lastFailure(); last.After(returned) {
			w.Errorf("%s fails %v after the return: %v", s, last.Sub(returned).Round(100*time.Millisecond), cause)
		}
	}
}

func errorIf(wrong bool, text string) error {
	if wrong {
		return errors.New(text)
	}
	return nil
}

// newMessages returns the messages since the last call.
func (w *ward) newMessages() (list []message) {
	for _, body := range w.hook.Take() {
		var m message
		if err := json.Unmarshal([]byte(body), &m); err != nil {
			w.Fatal(err)
		}
		w.Log(cmp.Or(m.Text, body))
		list = append(list, m)
	}
	w.messages = append(w.messages, list...)
	return list
}

func (w *ward) openAlerts() map[string]bool {
	open := map[string]bool{}
	for _, m := range w.messages {
		for _, t := range m.Troubles {
			if open[t.Key] = true; t.State == "resolved" {
				delete(open, t.Key)
			}
		}
	}
	return open
}
