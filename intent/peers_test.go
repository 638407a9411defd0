package intent

import (
	"fmt"
	"strings"
	"testing"
)

func ExampleCopyRef() {
	db := AppRef("db")
	fmt.Println(db.Copy(0).Addr("pg"), db.Self().Host("pg"), db.Self().Port("pg"))
	// Output: ${app.db.0.pg} ${app.db.self.pg.host} ${app.db.self.pg.port}
}

func TestInvalidClusterPortsAndRolesAreReported(t *testing.T) {
	env := func(value string) func(*App) { return func(a *App) { a.Run.Env = map[string]string{"X": value} } }
	port := func(name string, p Port) func(*App) { return func(a *App) { a.Ports[name] = p } }
	for want, change := range map[string]func(*App){
		"":                                  env("${app.db.2.pg} ${app.db.self.pg.host} ${app.db.primary} ${app.old.0.host}"),
		"has the copies 0 to 2":             env("${app.db.3.pg}"),
		"write ${app.db.primary}":           env("${app.db.0.primary}"),
		"add peers = true":                  env("${app.old.0.0}"),
		"only old itself can use self":      env("${app.old.self.0}"),
		`has no port "pq"`:                  env("${app.db.0.pq}"),
		"unknown placeholder":               env("${app.db.01.pg}"),
		`use the port "pg"`:                 env("${port.primary}"),
		"write service = 5432":              port("primary", Port{Of: "pg", Static: 5432}),
		"not a port that the app listens":   port("primary", Port{Of: "primary"}),
		"has another protocol":              port("primary", Port{Of: "pg", Protocol: ProtocolUDP}),
		`add selects = "standby"`:           port("standby", Port{Of: "pg"}),
		"choose another name":               port("host", Port{Peers: true}),
		"per_host have no fixed numbers":    func(a *App) { a.Count, a.PerHost = nil, true },
		"at most 100":                       func(a *App) { a.Count = new(101) },
		"would have no address":             func(a *App) { a.Update.Strategy = StrategyBlueGreen },
		"two checks select":                 func(a *App) { a.Checks = append(a.Checks, a.Checks[0]) },
		"remove grace and live":             func(a *App) { a.Checks[0].Live = new(true) },
		`add a port with of = "pg"`:         func(a *App) { a.Checks = append(a.Checks, Check{Type: CheckTCP, Selects: "pg"}) },
		`no copy listens on port "primary"`: func(a *App) { a.Checks[0].Port = "primary" },
	} {
		old := plainApp("old", func(a *App) { a.Ports = map[string]Port{"0": {}} })
		db := plainApp("db", func(a *App) {
			a.Count, a.Ports = new(3), map[string]Port{"pg": {Peers: true}, "primary": {Of: "pg"}}
			a.Checks = []Check{{Type: CheckHTTP, Path: "/primary", Selects: "primary"}}
			change(a)
		})
		if err := (Intents{Apps: []App{db, old}}).Validate(); (err == nil) != (want == "") || !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}
