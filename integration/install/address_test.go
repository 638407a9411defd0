//go:build linux

package install

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"net"
	"net/http"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/integration/nspawn"
	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

var timeAddresses = flag.Bool("address", false, "time the moves of addresses at shutdowns and boots")

// frontApps has one address of the ingress and one of a rule.
const frontApps = `app "front" {
  per_host = true
  run { command = ["sh", "-c", "exec python3 -m http.server ${port.http} 2>/dev/null"] }
  port "http" { static = 8080 }
  check "http" {}
  update { healthy_for = "200ms" }
  route "front.test" {
    port = "http"
    tls  = "off"
  }
}
ingress { address = "10.88.7.10/24" }
reflex "front-address" {
  scope     = "copy:front"
  when      = "app.ready"
  clear     = "!app.ready"
  clear_for = "3s"
  act       = [claim("10.88.7.11/24")]
  cooldown  = "5s"
  limit     = "10/10m"
}
`

var frontAddresses = []string{"10.88.7.10:80", "10.88.7.11:8080"}

// TestFloatingAddressMovesPromptlyOverShutdownsAndBoots logs how long a client is without each address. The bounds only
// prove that nothing waits for a lease to expire, or for a minute of doubt.
func TestFloatingAddressMovesPromptlyOverShutdownsAndBoots(t *testing.T) {
	if !*timeAddresses {
		t.Skip("takes minutes: make address runs it")
	}
	s := shopMesh(t, shopHost)
	for _, h := range s.hosts {
		h.write(configFile, `reflex_addresses = { "10.88.7.11/32" = "eth0" }`+"\n", 0o640)
		h.must("systemctl", "restart", "ganglion")
	}
	s.awaitSpareHosts()
	s.ganglion("mesh", "set", "reflex_stage=off")
	s.admin.write("/root/front.hcl", frontApps, 0o644)
	s.ganglion("apply", "/root/front.hcl")

	for _, addr := range frontAddresses {
		for range 3 { // the holder is the leader in some of them
			s.awaitSpareHosts()
			from := s.awaitServed(addr, nil)
			role := from.must("sh", "-c", `ganglion hosts | grep "^$0 " | grep -o 'leader\|voter'`, from.Name)
			begun := time.Now()
			from.must("systemd-run", "--no-block", "systemctl", "poweroff")
			s.awaitServed(addr, from)
			s.within(10*time.Second, begun, addr+" after the shutdown of a "+role)
			waittest.Until(t, "the host is off", from.Off)
			s.unplug(from)
			s.powerOn(from)
		}
	}

	s.awaitSpareHosts()
	from := s.awaitServed(frontAddresses[0], nil)
	from.must("systemctl", "restart", "ganglion")
	if s.awaitSpareHosts(); s.awaitServed(frontAddresses[0], nil) != from {
		t.Error("a restart of the agent has moved the address")
	}
	begun := time.Now()
	from.must("systemctl", "--no-block", "stop", "ganglion")
	s.awaitServed(frontAddresses[0], from)
	s.within(10*time.Second, begun, frontAddresses[0]+" after a stop of the agent")
	from.must("sh", "-c", "systemctl stop ganglion; systemctl start ganglion")

	s.awaitSpareHosts()
	nspawn.CutPower(s, s.hosts[0].Host, s.hosts[1].Host, s.hosts[2].Host)
	for _, h := range s.hosts {
		s.unplug(h)
		s.sh("ip -n $0 address flush dev eth0 dynamic", h.Netns) // the network of a host outlasts its power
	}
	begun = time.Now()
	for _, h := range s.hosts {
		s.powerOn(h)
	}
	t.Logf("the boots took %v", time.Since(begun).Round(10*time.Millisecond))
	begun = time.Now()
	for _, addr := range frontAddresses {
		s.awaitServed(addr, nil)
		s.within(30*time.Second, begun, addr+" after the last boot")
	}
}

func (s *shop) within(bound time.Duration, begun time.Time, what string) {
	took := time.Since(begun).Round(10 * time.Millisecond)
	if s.Logf("%s: %v", what, took); took > bound {
		s.Errorf("want at most %v", bound)
	}
}

// awaitSpareHosts waits until every host reports, and the quorum can spare each.
func (s *shop) awaitSpareHosts() {
	s.admin.await(func() error {
		hosts, err := s.admin.try("ganglion", "hosts")
		if strings.Count(hosts, " voter ") < 2 || strings.Count(hosts, " alive ") < 3 {
			return errors.Join(err, errors.New(hosts))
		}
		return err
	})
}

// awaitServed waits until a host other than last has an address, and a client gets the app there.
func (s *shop) awaitServed(addr string, last *host) (holder *host) {
	ip, _, _ := net.SplitHostPort(addr)

	client := http.Client{Timeout: 200 * time.Millisecond, Transport: &http.Transport{
		DisableKeepAlives: true,
		DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
			return rig.DialIn(ctx, "/run/netns/"+s.lan, network, addr)
		},
	}}

	waittest.For(s, addr, func() error {
		holder = nil
		for _, h := range s.hosts {
			if out, _ := exec.Command("ip", "-n", h.Netns, "address", "show", "to", ip).Output(); len(out) > 0 && h != last {
				holder = h
			}
		}
		if holder == nil {
			return errors.New("no other host has it")
		}
		resp, err := client.Get("http://front.test/")
		if err != nil {
			return err
		}
		if resp.Body.Close(); resp.StatusCode != http.StatusOK {
			return fmt.Errorf("%s answers %s", holder.Name, resp.Status)
		}
		return nil
	})
	return holder
}
