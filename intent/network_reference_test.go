package intent

import (
	"fmt"
	"reflect"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

func ExampleAppRef() {
	var m Mesh
	db := m.App(App{Name: "db", Run: Run{Command: []string{"postgres"}}, Ports: map[string]Port{"pg": {Static: 5432}}})
	fmt.Println("postgres://shop@"+db.Addr("pg")+"/shop", db.Host("pg"), db.Port("pg"))
	// Output: postgres://shop@${app.db.pg}/shop ${app.db.pg.host} ${app.db.pg.port}
}

func plainApp(name string, change func(*App)) App {
	a := App{Name: name, Run: Run{Command: []string{name}}}
	change(&a)
	return a
}

func TestReferencesToAppsAreFoundInCommandEnvAndChecks(t *testing.T) {
	a := plainApp("shop", func(a *App) {
		a.Ports = map[string]Port{"http": {}}
		a.Run.Command = append(a.Run.Command, "${app.db.pg.host}", "${app.db.pg.port}")
		a.Run.Env = map[string]string{"A": "x${app.cache.main}${port.http}"}
		a.Checks = []Check{{Type: CheckHTTP, Path: "/?to=${app.auth.http}"}, {Type: CheckExec, Command: []string{"nc", "${app.queue.amqp}"}}}
	})
	want := []syntax.Reference{{App: "auth", Port: "http"}, {App: "cache", Port: "main"}, {App: "db", Port: "pg"}, {App: "queue", Port: "amqp"}}
	if got := a.References(); !reflect.DeepEqual(got, want) || a.Validate() != nil {
		t.Errorf("got %v, %v", got, a.Validate())
	}
}

func TestInvalidDependenciesAreReported(t *testing.T) {
	db := plainApp("db", func(a *App) { a.Ports = map[string]Port{"pg": {}} })
	night := plainApp("night", func(a *App) { a.Schedule = "@daily" })
	loop := plainApp("loop", func(a *App) { a.After = []string{"shop"} })
	env := func(value string) func(*App) { return func(a *App) { a.Run.Env = map[string]string{"X": value} } }
	after := func(names ...string) func(*App) { return func(a *App) { a.After = names } }
	ports := func(a, b Port) func(*App) { return func(app *App) { app.Ports = map[string]Port{"a": a, "b": b} } }
	for want, change := range map[string]func(*App){
		`run.env.X: unknown placeholder "${app.db}": write ${app.NAME.PORT}`:     env("${app.db}"),
		`unknown placeholder "${app.db.pg.ip}"`:                                  env("${app.db.pg.ip}"),
		`${app.db.pq}: app db has no port "pq": want pg; did you mean "pg"?`:     env("${app.db.pq}"),
		`app night declares no port; add port "x" {} to it`:                      env("${app.night.x}"),
		`app.shop.run.env.X: ${app.bd.pg}: app "bd" is not declared`:             env("${app.bd.pg}"),
		`app.shop.after[0]: app "nigt" is not declared; did you mean "night"?`:   after("nigt"),
		`app night runs on a schedule and is never ready`:                        after("night"),
		`the apps wait for each other (shop after loop after shop)`:              after("db", "loop"),
		`the apps wait for each other (shop after shop)`:                         after("shop"),
		`after_timeout: the app waits for no other`:                              func(a *App) { a.AfterTimeout = Second },
		`after_timeout: 5m leaves no time`:                                       func(a *App) { a.After, a.AfterTimeout = []string{"db"}, 5*Minute },
		`ports.b.service: 80 is the service number of port "a" already`:          ports(Port{Service: 80}, Port{Service: 80, Protocol: ProtocolBoth}),
		`53 is the port "a" already; declare one port with protocol = "tcp+udp"`: ports(Port{Static: 53}, Port{Static: 53, Protocol: ProtocolUDP}),
		`ports.a.protocol: "UDP" is not known`:                                   ports(Port{Protocol: "UDP"}, Port{}),
		`ports.a.service: 70000 is not a port`:                                   ports(Port{Service: 70000}, Port{}),
		`ports.a.scrape: "metrics" is not a path`:                                ports(Port{Scrape: "metrics"}, Port{}),
		`ports.a.scrape: "/m?x=1" is not a path`:                                 ports(Port{Scrape: "/m?x=1"}, Port{}),
		`ports.a.scrape: "/${port.a}": placeholders`:                             ports(Port{Scrape: "/${port.a}"}, Port{}),
		`ports.a.scrape: the port is UDP`:                                        ports(Port{Scrape: "/metrics", Protocol: ProtocolUDP}, Port{}),
		`port "dns" is UDP, and a tcp check needs TCP`: func(a *App) {
			a.Ports, a.Checks = map[string]Port{"dns": {Protocol: ProtocolUDP}}, []Check{{Type: CheckTCP}}
		},
	} {
		shop := plainApp("shop", change)
		err := Intents{Apps: []App{shop, db, night}}.Validate()
		if err == nil {
			err = CheckDependencies([]App{shop}, map[string]App{"shop": shop, "db": db, "night": night, "loop": loop})
		}
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %s", err, want)
		}
	}
}

// Releases that know no service addresses must compute the same version, and read the same JSON.
func TestServiceSettingsDoNotChangeTheVersion(t *testing.T) {
	plain := plainApp("db", func(a *App) { a.Ports = map[string]Port{"pg": {}} })
	served := plainApp("db", func(a *App) {
		a.Ports, a.After, a.Stop.Delay = map[string]Port{"pg": {Service: 5432, Protocol: ProtocolTCP}}, []string{"disk"}, Minute
	})
	if plain.Version() != served.Version() || served.Ports["pg"].Service != 5432 {
		t.Errorf("versions %s and %s of %+v", plain.Version(), served.Version(), served)
	}
	if d := plain.WithDefaults(); d.Stop.Delay != 0 || d.AfterTimeout != 0 || d.Ports["pg"] != (Port{}) {
		t.Errorf("defaults: %+v", d)
	}
}

func TestMetricsScrapePathDoesNotChangeTheAppVersion(t *testing.T) {
	with := func(p Port) App { return plainApp("db", func(a *App) { a.Ports = map[string]Port{"m": p} }) }
	plain, scraped := with(Port{}), with(Port{Scrape: "/metrics"})
	if plain.Version() != scraped.Version() {
		t.Errorf("versions %s and %s", plain.Version(), scraped.Version())
	}
	if changes := Diff(Intents{Apps: []App{plain}}, Intents{Apps: []App{scraped}}); !strings.Contains(fmt.Sprint(changes), "ports.m.scrape") {
		t.Errorf("changes: %v", changes)
	}
	if back := scraped.WithPortsOf(plain); back.Ports["m"].Scrape != "/metrics" {
		t.Errorf("after a rollback: %+v", back.Ports)
	}
	if back := scraped.WithPortsOf(with(Port{Protocol: ProtocolUDP})); back.Ports["m"].Scrape != "" {
		t.Errorf("after a rollback to UDP: %+v", back.Ports)
	}
}
