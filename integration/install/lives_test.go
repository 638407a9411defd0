//go:build linux

package install

import (
	"context"
	"flag"
	"fmt"
	"net"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/integration/nspawn"
	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

// The default bound suits a busy machine. It is still far below the minutes that a client needs by itself.
var deafFor = flag.Duration("deaf", time.Minute, "how long a subscriber may get no event after a fault")

const talker = `app "talker" {
  per_host = true
  run { command = ["sh", "-c", "echo booted at $(date +%s%N); exec sleep 86400"] }
}
app "one" {
  singleton = true
  run { command = ["sleep", "86401"] }
}
`

// household is a mesh of three voters, and a plain host that never votes.
type household struct {
	*fleet
	voters []*host
	plain  *host
	serial int // of the last event that the test has emitted
}

// TestHostsSurviveRebootsRenamesAndNewSubnets takes hosts with the package through a power cut of each voter, a cut link, a new hostname and a new
// subnet.
func TestHostsSurviveRebootsRenamesAndNewSubnets(t *testing.T) {
	t.Parallel()
	f := bootFleet(t, "l", nspawn.Options{})
	h := &household{fleet: f, voters: slices.Clone(f.hosts), plain: f.addHost("l", nspawn.Options{})}
	h.plain.write(configFile, `voter = "never"`+"\n", 0o640)
	for _, host := range h.hosts {
		host.CopyIn(t, build(t, oldVersion, "deb"), "/root/ganglion.deb", 0o644)
		host.must("dpkg", "--install", "/root/ganglion.deb")
	}
	h.form()
	h.admin.write("/root/apps.hcl", talker, 0o644)
	h.ganglion("apply", "/root/apps.hcl")

	for _, voter := range h.voters {
		h.losePower(voter)
	}
	h.cutOneLink()
	h.changeHostname()
	h.changeSubnet()
}

// awaitWell waits until all hosts are members, and the processes of both apps run.
func (h *household) awaitWell() {
	h.Helper()
	for _, host := range h.hosts {
		host.hostsAlive(len(h.hosts))
	}
	waittest.Within(h.T, 3*time.Minute, "the apps run", func() error {
		singletons := 0
		for _, host := range h.hosts {
			if host.running("^sleep 86400") == "" {
				return fmt.Errorf("%s runs no talker", host.Name)
			}
			singletons += strings.Count(host.running("^[^ ]*sleep 86401"), "sleep")
		}
		return errorIf(singletons != 1, fmt.Sprintf("%d singletons run", singletons))
	})
}

// subscriber is the official NATS client with default settings, on one host.
type subscriber struct {
	host *host
	conn *nats.Conn

	mu    sync.Mutex
	heard map[string]bool // by subject
}

// Dial implements nats.CustomDialer.
func (s *subscriber) Dial(network, addr string) (net.Conn, error) {
	return rig.DialIn(context.Background(), "/run/netns/"+s.host.Netns, network, addr)
}

func (s *subscriber) hasHeard(name string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.heard[name]
}

// subscribe connects one subscriber on each voter but one, and enough on the plain host for each voter to get some.
func (h *household) subscribe(except *host) (all []*subscriber) {
	hosts := slices.DeleteFunc(slices.Clone(h.voters), func(v *host) bool { return v == except })
	for _, host := range append(hosts, slices.Repeat([]*host{h.plain}, 12)...) {
		s := &subscriber{host: host, heard: map[string]bool{}}
		host.await(func() (err error) {
			s.conn, err = nats.Connect(nats.DefaultURL, nats.SetCustomDialer(s))
			return err
		})
		h.Cleanup(s.conn.Close)
		if _, err := s.conn.Subscribe("ganglion.main.user.>", func(m *nats.Msg) {
			if e, err := events.Parse(m.Data); err == nil {
				s.mu.Lock()
				defer s.mu.Unlock()
				s.heard[strings.Split(e.Subject, "/")[1]] = true
			}
		}); err != nil {
			h.Fatal(err)
		}
		all = append(all, s)
	}
	return all
}

// awaitHearing emits events on a host until each subscriber has got one of them.
func (h *household) awaitHearing(subscribers []*subscriber, source *host, since time.Time, within time.Duration) {
	h.Helper()
	var emitted []string
	for tick := time.Tick(500 * time.Millisecond); ; <-tick {
		deaf := slices.IndexFunc(subscribers, func(s *subscriber) bool { return !slices.ContainsFunc(emitted, s.hasHeard) })
		if deaf < 0 {
			h.Logf("all hear %s after %v", source.Name, time.Since(since).Round(100*time.Millisecond))
			return
		}
		if time.Since(since) > within {
			h.Fatalf("a subscriber on %s has got no event of %s within %v", subscribers[deaf].host.Name, source.Name, within)
		}
		h.serial++
		emitted = append(emitted, fmt.Sprint("tick-", h.serial))
		source.must("ganglion", "emit", emitted[len(emitted)-1])
	}
}

func closeAll(subscribers []*subscriber) {
	for _, s := range subscribers {
		s.conn.Close()
	}
}

// inBackground starts a command of ganglion on the plain host. It returns a function that waits until the command has
// printed a text; the command's end prints "exit" and its status.
func (h *household) inBackground(command string) (awaitOutput func(text string, times int)) {
	h.serial++
	file := fmt.Sprint("/root/output-", h.serial)
	h.plain.must("systemd-run", "sh", "-c", fmt.Sprintf("exec >%s 2>&1; ganglion %s; echo exit $?", file, command))
	return func(text string, times int) {
		h.Helper()
		waittest.Within(h.T, 2*time.Minute, command, func() error {
			out, _ := os.ReadFile(h.plain.Path(file))
			return errorIf(strings.Count(string(out), text) < times, fmt.Sprintf("it has not printed %q %d times:\n%s", text, times, out))
		})
	}
}

// losePower cuts the power of a voter under subscribers and streams, and boots it again.
func (h *household) losePower(voter *host) {
	h.awaitWell()
	witness := h.voters[(slices.Index(h.voters, voter)+1)%len(h.voters)]
	subscribers := h.subscribe(voter)
	defer closeAll(subscribers)
	h.awaitHearing(subscribers, h.plain, time.Now(), waittest.Timeout)

	var copyID string
	h.plain.await(func() error {
		st, err := h.plain.status("talker")
		for _, c := range st.Copies {
			if c.Host == voter.Name && c.Ready {
				copyID = c.ID
			}
		}
		return errorIf(copyID == "", fmt.Sprintf("no copy is ready on %s: %v", voter.Name, err))
	})
	exec := h.inBackground("exec " + copyID + " -- sh -c 'echo inside; sleep 86402'")
	logs, stream := h.inBackground("logs -f --tail 1 "+copyID), h.inBackground("events -f 'user.back.>'")
	exec("inside", 1)
	logs("booted", 1)

	h.sh("ip -n $0 link set to$1 down", h.lan, voter.addr)
	lost := time.Now()
	if err := voter.Crash(h.Context()); err != nil {
		h.Fatal(err)
	}
	h.awaitHearing(subscribers, witness, lost, *deafFor)
	h.awaitHearing(subscribers, h.plain, lost, *deafFor)
	exec("exit 125", 1)
	if took := time.Since(lost); took > *deafFor {
		h.Errorf("exec on a lost host has ended after %v", took)
	}

	h.powerOn(voter)
	voter.await(func() error { return runScript(voter, "ganglion mesh") })
	voter.must("ganglion", "emit", "back")
	stream("user.back."+voter.Name, 1)
	logs("booted", 2)
}

// cutOneLink cuts the plain host off from one voter. Gossip still reaches both through the others.
func (h *household) cutOneLink() {
	h.awaitWell()
	subscribers := h.subscribe(nil)
	defer closeAll(subscribers)
	h.awaitHearing(subscribers, h.voters[1], time.Now(), waittest.Timeout)

	h.sh(`ip netns exec $0 nft "table ip cut { chain in { type filter hook input priority 0; ip saddr $1 drop; }; }"`, h.plain.Netns, h.voters[0].addr)
	h.awaitHearing(subscribers, h.voters[1], time.Now(), *deafFor)
	h.sh("ip netns exec $0 nft delete table ip cut", h.plain.Netns)
}

func (h *household) powerOff(host *host) {
	if err := host.PowerOff(h.Context()); err != nil {
		h.Fatal(err)
	}
}

func (h *household) changeHostname() {
	renamed := h.voters[1]
	renamed.write("/etc/hostname", "shop-1\n", 0o644)
	h.powerOff(renamed)
	renamed.PowerOn(h)
	h.awaitWell()

	hostname, hosts := renamed.must("uname", "-n"), renamed.must("ganglion", "hosts")
	if hostname != "shop-1" || !strings.Contains(hosts, renamed.Name) {
		h.Errorf("with the hostname %s, the hosts are:\n%s", hostname, hosts)
	}
}

// changeSubnet boots all hosts in another subnet, and follows the advice of status on each.
func (h *household) changeSubnet() {
	for _, host := range h.hosts {
		h.powerOff(host)
	}
	for i, host := range h.hosts {
		host.addr = fmt.Sprint("10.88.16.", i+1)
		h.sh("ip -n $0 addr flush dev eth0; ip -n $0 addr add $1/24 dev eth0", host.Netns, host.addr)
		host.PowerOn(h)
	}

	for _, host := range h.hosts[1:] {
		var status string
		host.await(func() error {
			status, _ = host.try("sh", "-c", "ganglion status 2>&1")
			return errorIf(!strings.Contains(status, "ganglion join ADDRESS"), "status advises no join:\n"+status)
		})
		if strings.Contains(status, "recover --lost") {
			h.Errorf("all hosts run, and status advises to give some up:\n%s", status)
		}
		h.Log(status, host.must("ganglion", "join", h.admin.addr))
	}
	h.awaitWell()
}
