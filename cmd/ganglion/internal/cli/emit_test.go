package cli

import (
	"testing"

	"github.com/ganglion-mesh/ganglion/integration/virtual"
)

func TestEmitRecordsAnEvent(t *testing.T) {
	virtual.Run(t, virtual.Config{Hosts: 1, Seed: 12}, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		host := m.Up()[0].Name
		expect(t, m, 0, "emitted user.deployed."+host+".emitted\n", "", "emit deployed")
		expect(t, m, 0, "name=deployed by=local@"+host, "", "events --since 1h user.>")
		expect(t, m, 2, "is not a name", "", "emit ops.disable")
	})
}
