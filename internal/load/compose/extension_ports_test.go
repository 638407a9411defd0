package compose

import (
	"fmt"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/intent"
)

const (
	replicas = `name: shop
volumes: {data: }
services:
  web: {image: web, environment: [DB=db:5432]}
  db:
    image: db
    scale: 3
    ports: ["8008:8008"]
    expose: [5432]
    volumes: ["data:/data"]
    healthcheck: {test: [CMD, ready]}
`
	peers = replicas + `    x-ganglion:
      update: {min_ready: 2}
      route: {name: db.example.com, port: primary}
      port:
        api: {static: 8008}
        pg: {static: 5432, peers: yes}
        primary: {of: pg, service: 5432}
        replica: {of: pg}
      check:
        - {type: http, port: api, status: [200], selects: primary}
        - {type: exec, command: "role 'a b'", every: 1s, selects: replica}
        - {type: tcp, port: pg, live: no}
`
)

func deployedAs(r Result) Options {
	o := Options{Direct: true}
	for _, a := range r.Intents.Normalize().Apps {
		o.Apps = append(o.Apps, DeployedApp{"shop", a})
	}
	return o
}

func TestPeersAndRoleChecksAreConverted(t *testing.T) {
	got := must(t, peers, Options{})
	text := printed(t, got.Intents.Apps...)
	for _, part := range []string{
		`port "api" { static = 8008 publish = "8008" }`, `port "pg" { static = 5432 peers = true }`, `service = 5432 of = "pg"`, `port = "primary"`,
		`["ready"]`, `status = [200] selects = "primary"`, `["role", "a b"] every = "1s" selects = "replica"`, `port = "pg" live = false`, `min_ready = 2`,
	} {
		if !strings.Contains(text, part) {
			t.Errorf("no %s in %s", part, text)
		}
	}
	if strings.Contains(text, "shared") || strings.Contains(text, "port-") {
		t.Errorf("a volume is shared, or a port is declared twice: %s", text)
	}
	if changes := intent.Diff(got.Intents, must(t, peers, deployedAs(got)).Intents); len(changes) > 0 {
		t.Errorf("a second apply changes %+v", changes)
	}
	if text := printed(t, must(t, peers, Options{HostNetwork: true}).Intents.Apps...); !strings.Contains(text, "${app.shop-db.primary}") {
		t.Errorf("on the host's network, web does not reach the primary: %s", text)
	}
}

func TestInvalidPeerPortsAndChecksInComposeAreRefused(t *testing.T) {
	for _, c := range []struct{ old, with, want string }{
		{"peers: yes", "peer: yes", "did you mean peers"},
		{"selects: replica", "failures: 1", "no check chooses the copies"},
		{"type: tcp, ", "", "type"},
		{"every: 1s", "every: often", "compose.yaml:22: x-ganglion: check:"},
		{"role 'a b'", "role -p ${DB_PASSWORD}", "password"},
		{"image: web,", "image: web, volumes: ['data:/data'],", "all peers would share"},
		{"scale: 3", "deploy: {mode: global}", "no fixed numbers"},
	} {
		if _, err := convert(t, strings.Replace(peers, c.old, c.with, 1), Options{Direct: true}); !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("%q: %v; want %q", c.with, err, c.want)
		}
	}
}

func TestSwitchingBetweenReplicasAndPeersNeedsConfirmation(t *testing.T) {
	for from, to := range map[string]string{replicas: peers, peers: replicas} {
		o := deployedAs(must(t, from, Options{}))
		if _, err := convert(t, to, o); !strings.Contains(fmt.Sprint(err), "only replica 0 keeps its files") {
			t.Errorf("got %v", err)
		}
		o.Accept = []string{"peers"}
		must(t, to, deployedAs(must(t, to, o)))
	}
}
