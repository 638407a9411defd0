package dashboard

import "testing"

const simulatedTraffic = "/s, 2% 5xx, p95 95ms"

func TestDashboardShowsTraffic(t *testing.T) {
	t.Parallel()
	b := newBrowser(t)
	b.open(startUI(t, at(newSimulation(t, 3, 3).socket)).url)
	b.await("#apps", simulatedTraffic)
	checkLooks(t, b)
}

func TestTopShowsTraffic(t *testing.T) {
	t.Parallel()
	newTerminal(t, newSimulation(t, 3, 3).socket, 140, 30, "").await(simulatedTraffic)
}
