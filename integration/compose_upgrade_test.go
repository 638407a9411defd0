package integration

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"testing"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/integration/rig"
)

// releasedProject has the keys and mounts whose conversion has changed between releases.
// It takes a directory of the hosts.
const releasedProject = `name: shop
services:
  db:
    <<: *quick
    container_name: shop_db
    pull_policy: missing
    environment: {DB_PASSWORD: "${DB_PASSWORD}"}
    volumes: ["db:/data", "./backups:/backups", "./sql:/docker-entrypoint-initdb.d"]
    healthcheck: {test: [CMD, /server, -probe], interval: 1s}
  migrate:
    <<: *quick
    command: [-probe]
    restart: "no"
  web:
    <<: *quick
    tty: true
    restart: "no"
    depends_on: {db: {condition: service_healthy}, migrate: {condition: service_completed_successfully}}
    ports: [{target: 9090, published: 8080, mode: host}]
    volumes: ["./site:/site", "./settings.json:/settings.json", "./web.conf:/web.conf:ro", "uploads:/uploads", "%s:/photos:ro"]
  worker:
    image: site
    deploy: {update_config: {order: stop-first, monitor: 100ms}}
    devices: ["/dev/zero:/dev/radio"]
    volumes: ["uploads:/uploads", "./site:/site:ro"]
  hub:
    <<: *quick
    network_mode: host
  bridge:
    <<: *quick
    network_mode: host
    command: [-listen, ":9091"]
volumes: {db: {}, uploads: {}}
`

// A project that the last release has deployed keeps its processes when this release applies it:
// before the upgrade of the hosts, during it, and after it.
func TestReapplyingAProjectOfAnEarlierReleaseRestartsNoCopy(t *testing.T) {
	t.Parallel()
	last, this := rig.Released(t, rig.LastRelease), rig.Binary(t)
	r := rig.New(t, 2)
	h1, h2 := r.Hosts[0], r.Hosts[1]
	photos := filepath.Join(filepath.Dir(h1.Dir), "photos")
	err := os.Mkdir(photos, 0o755)
	for _, dir := range []string{"backups", "sql", "site/uploads"} {
		err = errors.Join(err, os.MkdirAll(filepath.Join(h1.Dir, dir), 0o755))
	}
	for _, name := range []string{"sql/1.sql", "site/index.html", "site/uploads/1.jpg", "settings.json", "web.conf"} {
		h1.File(name, "{}\n")
	}
	for _, name := range []string{"backups", "site", "site/index.html", "settings.json"} {
		err = errors.Join(err, os.Chown(filepath.Join(h1.Dir, name), 1000, 1000))
	}
	if err != nil {
		t.Fatal(err)
	}
	h1.File(".env", "DB_PASSWORD=open-sesame\n")
	h1.Binary, h2.Binary = last, last
	h1.Flags, h2.Flags = []string{"--host-paths", photos}, []string{"--voter", "never"}
	r.Start()
	file := projectOn(t, h1, fmt.Sprintf(releasedProject, photos))
	h1.Must("apply", file)

	copies := func() map[string]string {
		all := map[string]string{}
		rig.Await(t, func() error {
			var apps []topology.AppStatus
			err := h1.Get("/v1/status", &apps)
			for _, st := range apps {
				if st.Last != nil {
					all[st.App] = fmt.Sprint(st.Version, " run ", st.Last.Index)
				} else if len(st.Copies) != 1 || st.Copies[0].Pid == 0 {
					return fmt.Errorf("%+v", st)
				} else {
					all[st.App] = fmt.Sprint(st.Version, " on ", st.Copies[0].Host, " as ", st.Copies[0].Pid)
				}
			}
			return err
		})
		return all
	}
	before := copies()
	apply := func(when string) {
		t.Helper()
		out := h1.Must("apply", file)
		if now := copies(); len(now) != 6 || !maps.Equal(now, before) {
			t.Fatalf("%s: the project runs as\n%v, and ran as\n%v:\n%s", when, now, before, out)
		}
	}
	h1.Binary, h2.Binary = this, this
	apply("with a new command")
	for _, h := range r.Hosts {
		h.StopAgent()
		h.StartAgent()
		r.AwaitHosts(2)
		apply("after the upgrade of " + h.Name)
	}
}
