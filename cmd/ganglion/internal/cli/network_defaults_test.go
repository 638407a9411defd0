package cli

import (
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/integration/virtual"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/packages/image"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
)

func TestImageGetsItsOwnNetworkUnlessItHasAnother(t *testing.T) {
	virtual.Run(t, virtual.Config{Hosts: 1, Seed: 35}, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		pushed(t, m, savedImage(t, native(image.Config{})), "shop", "")
		expect(t, m, 0, "", imageApp("new", "shop", ""), "apply -")
		expect(t, m, 0, `network = "own"`, "", "show new")

		expect(t, m, 0, "", imageApp("old", "shop", `network = "host"`), "apply -")
		expect(t, m, 0, "othing to change", imageApp("old", "shop", ""), "plan -")
		expect(t, m, 0, `network = "host"`, "", "show old")

		// Over HTTP, the leader fills in the network.
		var in intent.Intents
		if err := m.Get(t.Context(), "/v1/intents", nil, &in); err != nil {
			t.Fatal(err)
		}
		in.Apps = in.Apps[:1]
		in.Apps[0].Name, in.Apps[0].Run.Network = "raw", ""
		m.Post("/v1/apply", api.ApplyRequest{Intents: in}, nil)
		expect(t, m, 0, `network = "own"`, "", "show raw")
	})
}

func TestLinkWithoutEncryptionIsARiskToAccept(t *testing.T) {
	inspect := func(host string, req peerapi.InspectRequest) peerapi.Inspection {
		return peerapi.Inspection{LacksWireGuard: req.WireGuard && host == "h2"}
	}
	virtual.Run(t, virtual.Config{Hosts: 2, Seed: 35, Inspect: inspect}, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		pushed(t, m, savedImage(t, native(image.Config{})), "shop", "")
		web := imageApp("web", "shop", "")
		expect(t, m, exitFailed, "--accept plain-link", web, "plan -")
		expect(t, m, exitFailed, "the kernel lacks WireGuard on h2", web, "apply --yes -")
		if r, _ := onMesh(t, m, "", "mesh"); strings.Contains(r.out, "link=") {
			t.Errorf("a refused apply has chosen the link:\n%s", r.out)
		}

		expect(t, m, 0, "", web, "apply --accept plain-link -")
		expect(t, m, 0, "link="+state.LinkVXLAN, "", "mesh")
		expect(t, m, 0, "is not encrypted", imageApp("other", "shop", ""), "apply -")
	})
}

func TestPrivateRangesAreSetAndCleared(t *testing.T) {
	virtual.Run(t, virtual.Config{Hosts: 1, Seed: 35}, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		expect(t, m, exitUsage, `"vpn" is not a network`, "", "mesh set private_ranges=203.0.113.0/24,vpn")
		expect(t, m, 0, "", "", "mesh set private_ranges=203.0.113.0/24,2001:db8::/32")
		expect(t, m, 0, "203.0.113.0/24,2001:db8::/32 count as private too", "", "mesh")
		expect(t, m, 0, "", "", "mesh set private_ranges=none")
		if r, _ := onMesh(t, m, "", "mesh"); strings.Contains(r.out, "private") {
			t.Errorf("after none:\n%s", r.out)
		}
	})
}
