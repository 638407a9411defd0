//go:build linux

package projects

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/integration/images"
	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

// cache is a mesh with the example redis-sentinel.
type cache struct {
	*mesh
	rig    *rig.Rig
	host   *rig.Host // takes the commands, and runs the client
	client string    // the network namespace of a copy of counter
	writes int       // that have reached all running replicas
}

// TestRedisSentinelExampleSurvivesEachLossOfItsMaster takes the example through each way in which its master can end.
func TestRedisSentinelExampleSurvivesEachLossOfItsMaster(t *testing.T) {
	archive, dir, r := images.Archive(t, "redis"), t.TempDir(), rig.New(t, 3)
	if err := os.CopyFS(dir, os.DirFS("../../examples/redis-sentinel")); err != nil {
		t.Fatal(err)
	}
	r.Start()
	c := &cache{mesh: meshAt(t, r, r.Hosts[0]), rig: r, host: r.Hosts[0]}
	defer c.explain()
	c.push("redis:7", archive)
	c.must("", "apply", dir)
	c.must("nothing to change", "plan", dir)
	c.must("master", "exec", "cache-counter/0", "--", "redis-cli", "-h", "redis", "role")
	for _, app := range []string{"cache-redis", "cache-sentinel"} {
		if cs := c.status(app).Copies; cs[0].Host == cs[1].Host || cs[1].Host == cs[2].Host || cs[0].Host == cs[2].Host {
			t.Fatalf("copies share a host: %+v", cs)
		}
	}

	old := c.settle()
	waittest.For(t, "the endpoint of the master", func() error {
		out := strings.Join(strings.Fields(c.must("", "endpoints", "cache-redis")), " ")
		if strings.Count(out, " master ") != 1 || !strings.Contains(out, " master "+old.Addr+":6379") {
			return errors.New(out)
		}
		return nil
	})
	c.survive("SENTINEL FAILOVER", func() {
		c.must("OK", "exec", "cache-sentinel/0", "--", "redis-cli", "-p", "26379", "sentinel", "failover", "main")
	})
	master := c.settle()
	if master.ID == old.ID {
		t.Errorf("%s is still the master", old.ID)
	}

	lost := c.hostNamed(master.Host)
	c.survive("power cut", lost.Crash)
	c.await("waits for", "status", "cache-redis")
	c.must("", "plan", dir) // a change would give another exit code
	c.must("", "apply", dir)
	lost.Reboot()
	lost.StartAgent()
	c.settle()

	write(t, dir, "compose.override.yaml", "services: {redis: {environment: [EDITION=2]}, sentinel: {environment: [EDITION=2]}}")
	c.survive("update", func() { c.must("~ app cache-redis", "apply", dir) })

	master = c.settle()
	c.survive("move", func() { c.must("", "move", master.ID, c.host.Name) })
	c.settle()
	c.must("", "status", "--check")
}

func (c *cache) hostNamed(name string) *rig.Host { return c.rig.Hosts[slices.Index(c.hosts, name)] }

func (c *cache) status(app string) (st topology.AppStatus) {
	c.t.Helper()
	waittest.For(c.t, "the status of "+app, func() error {
		return c.host.Client().Get(c.t.Context(), "/v1/status", map[string][]string{"app": {app}}, &st)
	})
	return st
}

// settle waits for one master with two replicas that all sentinels know, and returns it. It chooses
// a client on another host, checks the earlier writes, and adds one.
func (c *cache) settle() (master topology.CopyStatus) {
	c.t.Helper()
	waittest.For(c.t, "one master with two replicas", func() error {
		st := c.status("cache-redis")
		selected := slices.DeleteFunc(slices.Clone(st.Copies), func(cp topology.CopyStatus) bool { return len(cp.Selected) == 0 })
		if len(selected) != 1 || st.State != topology.AppSteady {
			return fmt.Errorf("%+v", st)
		}
		master = selected[0]
		for _, cp := range c.status("cache-counter").Copies {
			if cp.Ready && cp.Host != master.Host {
				c.host, c.client = c.hostNamed(cp.Host), fmt.Sprintf("/proc/%d/ns/net", cp.Pid)
			}
		}
		name := state.PeerName(slices.IndexFunc(st.Copies, func(cp topology.CopyStatus) bool { return cp.ID == master.ID }), "redis")
		err := errors.Join(c.ask(st.Service.Addr+":6379", "INFO replication", "state=online", 2),
			c.ask(st.Service.Addr+":6379", "CONFIG GET replica-announce-ip", name, 1))
		for _, peer := range c.status("cache-sentinel").Service.Peers {
			err = errors.Join(err, c.ask(peer.Addr+":26379", "INFO sentinel", "status=ok,address="+name+":6379,slaves=2,sentinels=3", 1),
				c.ask(peer.Addr+":26379", "SENTINEL replicas main", "master-link-status $2 ok", 2))
		}
		return err
	})
	c.mesh = meshAt(c.t, c.rig, c.host)
	c.writes++
	if err := c.ask(c.status("cache-redis").Service.Addr+":6379", "INCR writes\r\nWAIT 2 0", fmt.Sprintf(":%d :2 ", c.writes), 1); err != nil {
		c.t.Fatal(err)
	}
	return master
}

// dial connects as the client. It sends no keepalives, which would find a dead connection by themselves.
func (c *cache) dial(addr string, lasts time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(c.t.Context(), 3*time.Second)
	defer cancel()
	conn, err := rig.DialIn(ctx, c.client, "tcp", addr)
	if err != nil {
		return nil, err
	}
	return conn, errors.Join(conn.(*net.TCPConn).SetKeepAlive(false), conn.SetDeadline(time.Now().Add(lasts)))
}

// ask sends commands, and expects a text so many times in the words of the answer.
func (c *cache) ask(addr, commands, want string, times int) error {
	conn, err := c.dial(addr, 10*time.Second)
	if err != nil {
		return err
	}
	defer conn.Close()
	fmt.Fprintf(conn, "%s\r\nPING\r\n", commands)
	var answer strings.Builder
	for lines := bufio.NewScanner(conn); lines.Scan() && lines.Text() != "+PONG"; {
		answer.WriteString(lines.Text() + " ")
	}
	if strings.Count(answer.String(), want) != times {
		return fmt.Errorf("%q at %s: want %d of %q in %q", commands, addr, times, want, &answer)
	}
	return nil
}

// survive ends the master. The connection of a subscriber must end, and writes must work again.
func (c *cache) survive(name string, end func()) {
	c.t.Helper()
	addr := c.status("cache-redis").Service.Addr + ":6379"
	reader, err := c.dial(addr, 3*time.Minute)
	if err != nil {
		c.t.Fatal(err)
	}
	defer reader.Close()
	fmt.Fprint(reader, "SUBSCRIBE news\r\n")
	if line, err := bufio.NewReader(reader).ReadString('\n'); line != "*3\r\n" {
		c.t.Fatalf("subscribe: %q, %v", line, err)
	}
	begun := time.Now()
	end()
	if _, err := io.Copy(io.Discard, reader); errors.Is(err, os.ErrDeadlineExceeded) {
		c.t.Errorf("%s: the subscriber still waits at the former master", name)
	}
	ended := time.Since(begun)
	waittest.For(c.t, "a write after "+name, func() error { return c.ask(addr, "SET probe 1", "+OK", 1) })
	c.t.Logf("%s: the subscriber's connection had ended after %.1fs, and a write worked after %.1fs", name, ended.Seconds(), time.Since(begun).Seconds())
}

func (c *cache) explain() {
	if !c.t.Failed() {
		return
	}
	for _, line := range []string{"status -o wide", "services", "logs --tail 20 cache-redis", "logs --tail 20 cache-sentinel"} {
		out, _ := c.try(nil, strings.Fields(line)...)
		c.t.Logf("%s:\n%s", line, out)
	}
}
