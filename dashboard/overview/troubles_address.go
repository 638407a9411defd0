package overview

import (
	"github.com/ganglion-mesh/ganglion/agent/api"
)

// AddressTroubles reports each address that should have a holder and has none.
func AddressTroubles(m api.Mesh) (out []Trouble) {
	for _, a := range m.Addresses {
		if a.Host != "" {
			continue
		}
		t := Trouble{
			Level: Critical, Text: "No host holds " + a.Address + ", the address of the ingress.", Why: sentence(a.Why),
			Advice: "Until one does, users reach no app there. The hosts:", Command: command("hosts", "-o", "wide"), key: "address/" + a.Address,
		}
		if a.Rule != "" {
			t.Text = "No host holds " + a.Address + ", the address of reflex " + a.Rule + "."
		}
		out = append(out, t)
	}
	return out
}
