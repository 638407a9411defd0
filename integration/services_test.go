package integration

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// traffic is a mesh of five hosts in which a client on the first calls the app web.
type traffic struct {
	*testing.T
	r      *rig.Rig
	first  *rig.Host
	addr   string
	client *client
}

const trafficCopies = 4

// A client calls a service address 200 times a second through everything that moves or ends copies.
func TestServiceAddressKeepsServingThroughUpdatesMovesAndFailures(t *testing.T) {
	tiertest.Timed(t) // requests to a lost host must end within a second
	r := rig.New(t, 5)
	r.Start()
	s := &traffic{T: t, r: r, first: r.Hosts[0]}
	s.apply("1")
	s.addr = awaitBackends(t, s.first, "web", trafficCopies)
	s.client = startClient(t, s.first, s.addr)

	s.apply("2")
	s.client.judge(t, "rolling update", nil)
	s.moveAndDrain()
	s.client.judge(t, "move and drain", nil)
	s.client.judge(t, "kill", s.kill(s.settled().Copies[1]))
	for _, h := range r.Hosts {
		h.StopAgent()
		h.StartAgent()
	}
	s.settled()
	s.client.judge(t, "upgrade of all agents", nil)
	s.loseLeaderAndQuorum()
	s.powerOff()
}

func (s *traffic) apply(version string) {
	s.first.Must("apply", s.first.File("web.hcl", echoApp("web", "VERSION = "+version, "count = "+strconv.Itoa(trafficCopies))))
}

func (s *traffic) settled() topology.AppStatus {
	s.Helper()
	st, _ := awaitReady(s.T, s.first, "web", trafficCopies)
	return st
}

func (s *traffic) host(name string) *rig.Host {
	return s.r.Hosts[slices.IndexFunc(s.r.Hosts, func(h *rig.Host) bool { return h.Name == name })]
}

// elsewhere returns a copy that does not run on the client's host.
func (s *traffic) elsewhere() topology.CopyStatus {
	copies := s.settled().Copies
	return copies[slices.IndexFunc(copies, func(c topology.CopyStatus) bool { return c.Host != s.first.Name })]
}

func (s *traffic) moveAndDrain() {
	moved := s.elsewhere()
	s.first.Must("move", moved.ID, s.first.Name)
	drained := s.elsewhere().Host
	s.first.Must("drain", drained)
	s.first.Must("undrain", drained)
}

// kill kills a copy, and excuses the requests that it had accepted.
func (s *traffic) kill(c topology.CopyStatus) func(failure) bool {
	pidfd, err := unix.PidfdOpen(c.Pid, 0)
	if err != nil {
		s.Fatal(err)
	}
	defer unix.Close(pidfd)
	syscall.Kill(c.Pid, syscall.SIGKILL)
	rig.Await(s, func() error { // /proc shows no descriptors before the last thread has closed them
		if ended, _ := unix.Poll([]unix.PollFd{{Fd: int32(pidfd), Events: unix.POLLIN}}, 1000); ended < 1 {
			return errors.New("the copy has its sockets")
		}
		return nil
	})
	gone := time.Now()
	return func(f failure) bool { return f.begun.Before(gone) && !errors.Is(f.err, syscall.ECONNREFUSED) }
}

// loseLeaderAndQuorum kills the leader's agent and then all others but the client's. A copy that
// is killed then stays dead, and stays in the table.
func (s *traffic) loseLeaderAndQuorum() {
	awaitVoters(s.T, s.r, 3)
	leader := s.r.Leader()
	leader.Kill()
	s.r.Leader()
	leader.StartAgent()
	victim := s.elsewhere()
	s.client.judge(s.T, "loss of the leader", nil)

	for _, h := range s.r.Hosts[1:] {
		h.Kill()
	}
	s.client.judge(s.T, "kill without a quorum", s.kill(victim))
	for _, h := range s.r.Hosts[1:] {
		h.StartAgent()
	}
	s.r.AwaitHosts(len(s.r.Hosts))
	s.settled()
	s.client.judge(s.T, "return of the quorum", nil)
}

// powerOff also checks that a connection and a UDP flow to the lost host do not hang.
func (s *traffic) powerOff() {
	lost := s.host(s.elsewhere().Host)
	reader, flow := s.connectTo(lost, "tcp"), s.connectTo(lost, "udp")
	lost.Crash()
	rig.Await(s, func() error {
		var hosts []api.Host
		err := s.first.Get("/v1/local/hosts", &hosts)
		if !slices.ContainsFunc(hosts, func(h api.Host) bool { return h.Name == lost.Name && h.Status == "failed" }) {
			return cmp.Or(err, errors.New("gossip does not know yet"))
		}
		return nil
	})
	limit := time.Now().Add(time.Second)
	reader.SetDeadline(time.Now().Add(20 * time.Second))
	if _, err := reader.Read(make([]byte, 1)); !errors.Is(err, syscall.ECONNABORTED) {
		s.Errorf("a connection to the lost host: %v", err)
	}
	if e, err := askEcho(flow, 20*time.Second); err != nil {
		s.Errorf("a UDP flow to the lost host: %+v, %v", e, err)
	}
	s.client.judge(s.T, "loss of a host", func(f failure) bool { return f.ended.Before(limit) })
}

// connectTo returns a connection through the service address that has reached a host.
func (s *traffic) connectTo(h *rig.Host, network string) (conn net.Conn) {
	rig.Await(s, func() (err error) {
		if conn, err = s.first.Dial(context.Background(), network, s.addr); err != nil {
			return err
		}
		if e, err := askEcho(conn, 5*time.Second); e.host != h.Name {
			conn.Close()
			return fmt.Errorf("reached %+v: %w", e, err)
		}
		return nil
	})
	s.Cleanup(func() { conn.Close() })
	return conn
}

// Each host in turn is cut off for 30 s. GANGLION_TEST_CUTS says how often; make soak asks for 100.
func TestServicesRecoverAfterAPartition(t *testing.T) {
	tiertest.Timed(t)
	cuts, _ := strconv.Atoi(cmp.Or(os.Getenv("GANGLION_TEST_CUTS"), "1"))
	r := rig.New(t, 5)
	startLabelled(r)
	apps := echoApp("web", "", "count = 3") + echoApp("lone", "", "") + echoApp("one", "", "singleton = true") + echoApp("fixed", "", on(r.Hosts[0]))
	r.Hosts[0].Must("apply", r.Hosts[0].File("apps.hcl", apps))
	awaitVoters(t, r, 3)
	reachAll := func() error {
		errs := make(chan error)
		for _, h := range r.Hosts {
			for _, app := range []string{"web", "lone", "one", "fixed"} {
				go func() {
					if err := callByName(h, app, 500*time.Millisecond); err != nil {
						errs <- fmt.Errorf("%s to %s: %w", h.Name, app, err)
						return
					}
					errs <- nil
				}()
			}
		}
		var err error
		for range 4 * len(r.Hosts) {
			err = errors.Join(err, <-errs)
		}
		return err
	}
	var took []time.Duration
	for i := range cuts {
		rig.Await(t, reachAll)
		h := r.Hosts[i%len(r.Hosts)]
		r.Partition([]*rig.Host{h}, slices.DeleteFunc(slices.Clone(r.Hosts), func(other *rig.Host) bool { return other == h }))
		time.Sleep(30 * time.Second) // the length of the fault
		if err := callByName(r.Hosts[0], "fixed", 5*time.Second); err != nil {
			t.Errorf("during cut %d, of %s: h1 does not reach its own copy: %v", i, h.Name, err)
		}
		r.Heal()
		if took = append(took, rig.Await(t, reachAll)); took[i] > 5*time.Second {
			t.Errorf("cut %d, of %s: all hosts reached all apps after %s", i, h.Name, took[i])
		}
	}
	slices.Sort(took)
	t.Logf("%d cuts: median %s, most %s", cuts, took[cuts/2], took[cuts-1])
}

// A mesh whose hosts have only IPv6 addresses.
func TestServicesWorkOnIPv6OnlyHosts(t *testing.T) {
	t.Parallel()
	r := rig.New(t, 2)
	for i, h := range r.Hosts {
		h.IP("addr", "del", h.Addr+"/24", "dev", "eth0")
		h.Addr, h.Flags = fmt.Sprint("fd88::", i+1), []string{"--bind", "::"}
		h.IP("addr", "add", h.Addr+"/64", "dev", "eth0", "nodad")
	}
	startLabelled(r)
	a, b := r.Hosts[0], r.Hosts[1]
	a.Must("apply", a.File("apps.hcl", echoApp("db", "", on(b))+echoApp("shop", `TO = "${app.db.http}"`, on(a))))
	shop, err := call(b, "tcp", awaitBackends(t, b, "shop", 1), 5*time.Second)
	if err != nil || shop.to != awaitBackends(t, a, "db", 1) || !strings.HasPrefix(shop.to, "[fd") {
		t.Fatalf("shop answers %+v, %v", shop, err)
	}
	for _, network := range []string{"tcp", "udp"} {
		if db, err := call(a, network, shop.to, 5*time.Second); err != nil || db.host != b.Name || db.client != a.Addr {
			t.Errorf("%s: db answers %+v, %v", network, db, err)
		}
	}
	ip, _, _ := net.SplitHostPort(shop.to)
	awaitFile(t, a.HostsFile(), ip+" db.test.internal\n")
	awaitOutput(t, a, "Service address: "+ip, "status", "db")
	awaitOutput(t, a, "yes", "endpoints", "db")
}

func awaitFile(t *testing.T, path, want string) {
	t.Helper()
	rig.Await(t, func() error {
		if got, err := os.ReadFile(path); !strings.Contains(string(got), want) {
			return fmt.Errorf("%s lacks %q (%v):\n%s", path, want, err, got)
		}
		return nil
	})
}
