package intent

import (
	"slices"
	"strings"
	"testing"
)

func TestPortAdmitsOnlyTheClientsOfItsRoutes(t *testing.T) {
	const office Clients = "10.1.0.0/24"
	for name, c := range map[string]struct {
		port   Port
		routes []Route
		want   []Clients
	}{
		"dynamic":                    {want: []Clients{ClientsPrivate}},
		"static":                     {port: Port{Static: 80}},
		"dynamic with an open route": {routes: []Route{{Port: "http", Clients: "0.0.0.0/0 ::/0"}}, want: []Clients{ClientsPrivate}},
		"one restricted path":        {routes: []Route{{Port: "http"}, {Port: "http", Clients: office}}, want: []Clients{ClientsPrivate, office}},
		"static with a route":        {port: Port{Static: 80}, routes: []Route{{Port: "http", Clients: office}}, want: []Clients{office}},
		"route to an alias":          {port: Port{Static: 80}, routes: []Route{{Port: "primary", Clients: office}}, want: []Clients{office}},
		"redirect":                   {port: Port{Static: 80}, routes: []Route{{Port: "http", Clients: office, Redirect: "a.example"}}},
		"declared":                   {port: Port{Clients: "0.0.0.0/0"}, routes: []Route{{Port: "http", Clients: office}}, want: []Clients{"0.0.0.0/0"}},
	} {
		app := App{Ports: map[string]Port{"http": c.port, "primary": {Of: "http"}}, Routes: c.routes}
		if got := app.PortClients("http"); !slices.Equal(got, c.want) {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestClientsOfAPortAreValidatedAndRestartNothing(t *testing.T) {
	with := func(p Port) App { return container(Run{Network: NetworkHost}, map[string]Port{"http": p}) }
	open := with(Port{Clients: "private  203.0.113.0/24"})
	if err := open.Validate(); err != nil || open.Version() != with(Port{}).Version() {
		t.Errorf("%v; versions %s and %s", err, open.Version(), with(Port{}).Version())
	}
	for want, app := range map[string]App{
		`"privat" is not an IP address`:        with(Port{Clients: "privat"}),
		"names no network":                     with(Port{Clients: " "}),
		"a published port admits every client": container(Run{}, map[string]Port{"http": {Static: 80, Publish: "80", Clients: ClientsPrivate}}),
	} {
		if err := app.Validate(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestOmittedNetworkIsOwnUnlessTheStoredImageHasAnother(t *testing.T) {
	resolve := func(declared, stored App) (App, error) {
		in, err := Intents{Apps: []App{declared}}.WithNetworks(func(string) App { return stored })
		return in.Apps[0], err
	}
	on := func(network string) App { return container(Run{Network: network}, nil) }
	program := App{Name: "web", Run: Run{Command: []string{"web"}}}
	for name, c := range map[string]struct {
		declared, stored App
		want             string
	}{
		"new":                 {on(""), App{}, NetworkOwn},
		"new build":           {App{Name: "web", Run: Run{Build: &Build{}}}, App{}, NetworkOwn},
		"was a program":       {on(""), program, NetworkOwn},
		"stored without one":  {on(""), on(""), ""},
		"stored on the host":  {on(""), on(NetworkHost), NetworkHost},
		"stored with its own": {on(""), on(NetworkOwn), NetworkOwn},
		"declared":            {on(NetworkHost), on(NetworkOwn), NetworkHost},
		"becomes a program":   {program, on(NetworkOwn), ""},
	} {
		if got, err := resolve(c.declared, c.stored); err != nil || got.Run.Network != c.want {
			t.Errorf("%s: got %q, %v; want %q", name, got.Run.Network, err, c.want)
		}
	}

	publishes := container(Run{}, map[string]Port{"http": {Static: 80, Publish: "8080"}})
	if err := publishes.Validate(); err != nil {
		t.Errorf("a new app cannot publish a port: %v", err)
	}
	if _, err := resolve(publishes, on("")); err == nil || !strings.Contains(err.Error(), `add network = "own"`) {
		t.Errorf("an app that keeps the host's network publishes a port: %v", err)
	}

	// The default of seccomp depends on the network.
	unconfined := container(Run{Seccomp: SeccompUnconfined}, nil).WithDefaults()
	if got, _ := resolve(unconfined, App{}); got.Run.Seccomp != SeccompUnconfined {
		t.Error("a new app has lost seccomp")
	}
	if got, _ := resolve(unconfined, on("")); got.Version() != on("").Version() || got.Version() != on(NetworkHost).Version() {
		t.Error("the forms of the host's network are different versions")
	}
}
