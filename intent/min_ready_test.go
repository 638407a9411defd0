package intent

import (
	"fmt"
	"strings"
	"testing"
)

func TestMinReadyIsValidated(t *testing.T) {
	for i, c := range []struct {
		change func(*App)
		want   string
	}{
		{func(a *App) { a.Count = new(3) }, "<nil>"},
		{func(a *App) { a.Count = new(0) }, "<nil>"},
		{func(a *App) { a.PerHost = true }, "<nil>"},
		{func(a *App) { a.Count = new(2) }, "keep min_ready below the count"},
		{func(*App) {}, "with a count of 1"},
		{func(a *App) { a.Singleton = true }, "remove min_ready"},
		{func(a *App) { a.Once = true }, "remove min_ready"},
		{func(a *App) { a.Update.MinReady = -1 }, "update.min_ready"},
	} {
		a := App{Name: "db", Run: Run{Command: []string{"/bin/db"}}, Update: Update{MinReady: 2}}
		if c.change(&a); !strings.Contains(fmt.Sprint(a.Validate()), c.want) {
			t.Errorf("%d: got %v; want %s", i, a.Validate(), c.want)
		}
	}
}

func TestRollbackToPeerPortsIsValidWithAnyUpdateOrder(t *testing.T) {
	for _, u := range []Update{{Strategy: StrategyBlueGreen}, {Order: OrderStartFirst}} {
		now := App{Name: "db", Run: Run{Command: []string{"/bin/db"}}, Update: u}
		if err := now.WithPortsOf(App{Ports: map[string]Port{"pg": {Peers: true}}}).Validate(); err != nil {
			t.Error(err)
		}
	}
}
