//go:build linux

package qemu

import (
	"fmt"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

// TestTunnelSuitePassesOnAWireGuardKernel runs the tests of the link on a kernel with WireGuard. One of them captures the
// LAN, and finds a text there with VXLAN and not with WireGuard.
func TestTunnelSuitePassesOnAWireGuardKernel(t *testing.T) {
	if !*emulate {
		t.Skip("takes minutes of emulation: make qemu runs it")
	}
	tests := tiertest.Built(t, "link.test", func(path string) error {
		return tiertest.Run("../..", "env", "CGO_ENABLED=0", "go", "test", "-c", "-tags=heavy", "-vet=off", "-ldflags=-s -w", "-o", path, "./internal/network/link")
	})
	h := host{Boot(t, Options{}), t}
	h.CopyIn(t, tests, "/root/link.test")
	out := h.must("sh", "-ec", "uname -r; chmod +x /root/link.test; /root/link.test -test.v")
	if t.Log(out); !strings.Contains(out, "--- PASS: TestOnlyWireGuardHidesThePayload/wireguard") {
		t.Error("the tests have not used WireGuard")
	}
}

const startH2 = `systemd-run --unit h2 --collect -p Type=notify -p TimeoutStartSec=10m -p NetworkNamespacePath=/run/netns/h2 -E GANGLION_HOST_ROOT=/root/h2 \
	ganglion agent --name h2 --data-dir /root/h2/data --socket /root/h2/agent.sock --advertise 10.88.0.2 --driver process`

// TestTwoAgentsFormAMeshOverWireGuard joins a second agent, in a network namespace, to the agent of the deb. That one
// may load no module itself.
func TestTwoAgentsFormAMeshOverWireGuard(t *testing.T) {
	if !*emulate {
		t.Skip("takes minutes of emulation: make qemu runs it")
	}
	h := host{install(t), t}
	await := func(script string) {
		t.Helper()
		waittest.Within(t, Patience/2, script, func() error {
			if out, err := h.Run(t.Context(), "bash", "-ec", script); err != nil {
				hosts, _ := h.Run(t.Context(), "ganglion", "hosts")
				return fmt.Errorf("%w\n%s\n%s", err, out, hosts)
			}
			return nil
		})
	}
	defer h.logJournalIfFailed()
	defer func() {
		if t.Failed() {
			out, _ := h.Run(t.Context(), "sh", "-c", `ganglion status
				cat /var/lib/ganglion/names.json /root/h2/data/names.json; ip -s link; ip route; ip -n h2 -s link; ip -n h2 route`)
			t.Logf("%s", out)
		}
	}()
	h.must("sh", "-ec", `
		ip netns add h2
		ip link set eth1 netns h2
		ip netns exec h2 sh -ec 'ip link set lo up; ip link set eth1 up; ip addr add 10.88.0.2/24 dev eth1'
		mkdir -p /root/h2/etc; touch /root/h2/etc/hosts
		`+startH2+`
		GANGLION_ADDR=unix:/root/h2/agent.sock ganglion join 10.88.0.1 --token "$(ganglion token create)"`)
	await(`ganglion hosts | grep '^h2 .*alive'`)
	h.apply("app \"db\" {\nrun {\nimage = \"/root/image.tar\"\nnetwork = \"own\"\n}\nplace { host = \"guest\" }\n}\n")
	await(`ganglion mesh | grep 'is encrypted (link=wireguard)'`)
	h.ready("db")

	// The copy answers the other host through the link.
	const carries = `ip netns exec h2 timeout 20 bash -c 'exec 3<>/dev/tcp/198.19.0.1/6379; echo PING >&3; read -r answer <&3'`
	await(carries)
	h.must("sh", "-ec", "cp /var/lib/ganglion/link.key /root/key1; cp /root/h2/data/link.key /root/key2")
	h.must("ganglion", "keys", "rotate")
	await(`! cmp -i 8 /var/lib/ganglion/link.key /root/key1 && ! cmp -i 8 /root/h2/data/link.key /root/key2`)
	await(carries)

	await(`[ "$(grep -o '"key":"[^"]*"' /var/lib/ganglion/names.json)" = "$(grep -o '"key":"[^"]*"' /root/h2/data/names.json)" ]`)
	h.must("sh", "-ec", "systemctl stop h2 ganglion")
	await(carries)
	h.must("sh", "-ec", "ip link del gln-mesh; rm /var/lib/ganglion/link.key; systemctl start ganglion; "+startH2)
	await(carries)
	await(`out=$(ganglion hosts); ! grep -i link <<<"$out"`)

	h.must("ganglion", "delete", "--yes", "db")
	await(`! { ip addr; ip route; ip -n h2 addr; ip -n h2 route; } | grep 'gln\|10\.198\.'`)
}
