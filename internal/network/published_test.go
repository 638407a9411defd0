package network

import (
	"net"
	"net/netip"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/wire/names"
)

func TestPortIsPublishedOnlyWhileItIsBound(t *testing.T) {
	// No other test uses this address, so the port stays free.
	sshd, err := net.Listen("tcp", "127.35.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer sshd.Close()
	at, held := netip.MustParseAddrPort(sshd.Addr().String()), portReservations{}
	defer held.reserve(names.View{})
	publish := func() (published bool, note string) {
		ports := []names.Port{{ServicePort: topology.ServicePort{Name: "ssh", Publish: at}}}
		_, note = mesh.FormatWarnings(held.reserve(names.View{Services: []names.Service{{App: "git", Ports: ports}}}))
		return ports[0].Publish.IsValid(), note
	}
	if published, note := publish(); published || !strings.Contains(note, "another program has that port") {
		t.Errorf("beside a listener: published %v, %q", published, note)
	}
	sshd.Close()
	for range 2 {
		if published, note := publish(); !published || note != "" {
			t.Errorf("on a free port: published %v, %q", published, note)
		}
	}
	if l, err := net.Listen("tcp", at.String()); err == nil {
		l.Close()
		t.Error("a later program has got the published port")
	}
	held.reserve(names.View{})
	if sshd, err = net.Listen("tcp", at.String()); err != nil {
		t.Fatalf("after the port was released: %v", err)
	}
	sshd.Close()
}
