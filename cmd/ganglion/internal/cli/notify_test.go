package cli

import (
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/integration/virtual"
)

// The address is in the virtual network, where nothing listens at it.
func TestCommandsShowAndTestAlertWebhooks(t *testing.T) {
	virtual.Run(t, virtual.Config{Hosts: 1, Seed: 1}, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		const ops = `{"notifies": [{"name": "ops", "url": "http://127.0.0.1:8099/topic", "after": "5s"}]}`
		expect(t, m, 1, "no webhook is declared", "", "notify test")
		expect(t, m, 2, "ops", ops, "plan -")
		expect(t, m, 0, "ops", ops, "apply -")
		expect(t, m, 0, `after = "5s"`, "", "show notify/ops")
		expect(t, m, 0, "Notify ops gets critical troubles", "", "status")
		expect(t, m, 1, "test notify ops: host h1 posts to the webhook: connection refused", "", "notify test")
		expect(t, m, 1, "no such declaration", "", "notify test other")

		web := virtual.App("web", 1)
		web.Place.Host = "h9"
		m.Apply(web)
		virtual.Sleep(time.Minute)
		expect(t, m, 0, "Notify ops cannot send 1 trouble. Host h1 posts to the webhook: connection refused.", "", "status")
		expect(t, m, 0, "notify/ops: deleted", "", "delete notify/ops --yes")
		expect(t, m, 1, "no such declaration", "", "show notify/ops")
	})
}

// A heartbeat resumes some time after its trouble has ended. Until then, status lists no trouble that explains the silence.
func TestStatusExplainsAMissingHeartbeat(t *testing.T) {
	virtual.Run(t, virtual.Config{Hosts: 1, Seed: 1}, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		alive := `{"notifies": [{"name": "alive", "url": "` + m.Webhook().URL + `", "heartbeat": "30s", "after": "1m"}]}`
		const beating, silent = "Notify alive gets a heartbeat every 30s.", "Notify alive gets no heartbeat, because of 1 current or recent trouble."
		expect(t, m, 0, "alive", alive, "apply -")
		expect(t, m, 0, beating, "", "status")

		web := virtual.App("web", 1)
		web.Place.Host = "h9"
		m.Apply(web)
		virtual.Sleep(3 * time.Minute)
		expect(t, m, 0, silent, "", "status")

		expect(t, m, 0, "web: deleted", "", "delete web --yes")
		expect(t, m, 0, silent, "", "status")
		virtual.Sleep(time.Minute)
		expect(t, m, 0, beating, "", "status")
	})
}
