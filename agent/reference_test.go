package agent

import (
	"fmt"
	"reflect"
	"testing"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/network/forward"
	"github.com/ganglion-mesh/ganglion/internal/network/resolver"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
	"github.com/ganglion-mesh/ganglion/internal/testkit/docstest"
	"github.com/ganglion-mesh/ganglion/internal/workload/netns"
)

// TestReferencePageMatchesTheCode lists the ports with the defaults that the code has.
func TestReferencePageMatchesTheCode(t *testing.T) {
	cfg, ingress := Config{Name: "h1"}, intent.Ingress{}.WithDefaults()
	if err := cfg.fillDefaults(); err != nil {
		t.Fatal(err)
	}
	table := "| port | open to | use | set by |\n|---|---|---|---|\n"
	row := func(port any, protocol, to, use, setting string) {
		table += fmt.Sprintf("| %v %s | %s | %s | %s |\n", port, protocol, to, use, setting)
	}
	uses := map[string]struct{ protocol, to, use string }{
		"gossip":       {"TCP and UDP", "hosts", "gossip, encrypted with the mesh's key"},
		"mesh":         {"TCP", "hosts, operators", "API, Raft and joins, over TLS 1.3"},
		"nats":         {"TCP", "hosts, subscribers", "events; a host that is no voter listens only on loopback"},
		"nats_cluster": {"TCP", "hosts", "NATS between voters, with mutual TLS"},
	}
	for field, port := range reflect.ValueOf(DefaultPorts()).Fields() {
		key := field.Tag.Get("json")
		u, ok := uses[key]
		if !ok {
			t.Errorf("describe the port %s in this test", key)
		}
		row(port, u.protocol, u.to, u.use, "[`ports."+key+"`](agent.md#network)")
	}
	row(state.DefaultLinkPort, "UDP", "hosts", "the link between own networks, which Compose projects need", "[`link_port`](commands.md#the-mesh)")
	row(fmt.Sprint(cfg.PortRange[0], "–", cfg.PortRange[1]), "TCP and UDP", "hosts", "dynamic ports of copies", "[`port_range`](agent.md#network)")
	row(fmt.Sprint(ingress.HTTPPort, ", ", ingress.HTTPSPort), "TCP", "users", "the ingress, while an app has a route", "[`ingress`](fields.md#ingress)")
	table += fmt.Sprintf("\nWithin a host, the agent serves [DNS](services.md#names) at %s and at port %d of the copies' gateway. "+
		"A [forwarder](services.md#without-nftables) listens on loopback at port %d. "+
		"The NATS server of a voter also holds a free port on loopback, which admits no client.", resolver.Addr, netns.DNSPort, forward.Addr("", syntax.Reference{}).Port())
	docstest.Section(t, "files.md", "ports", table, *updateDocs)
}
