package compose

import (
	"errors"
	"fmt"
	"strings"
	"testing"
)

// keyCase holds the keys of a service "a", a part of its HCL, and a part of a note. A note that
// begins with ! has to refuse the project. "a" has the image x unless it has build or image.
type keyCase struct{ keys, hcl, note string }

var cases = []keyCase{
	{`restart: always`, `app "myshop-a" { service = "a" run { image = "x" network = "own" } }`, ""},
	{`image: "registry.example.org:5000/a/b:${NEVER:-1}"`, `image = "registry.example.org:5000/a/b:1"`, ""},
	{`image: "x:${NEVER}"`, `image = "./CHANGE-ME"`, "!not the name of an image"},
	{`image: ./app.tar`, `image = "./CHANGE-ME"`, "!not the name of an image"},
	{`build: .`, `image = "myshop-a" network = "own" build { context = "." }`, ""},
	{`build: {context: ., target: t, args: [A=1, NEVER], no_cache: true}, image: "shop:1"`, `target = "t" args = { A = "1" } options = ["--no-cache"]`, ""},
	{`build: ./absent, image: "shop:1"`, `image = "shop:1" network = "own" }`, "pulled and not built"},
	{`build: {context: ., privileged: true}`, "", "!build.privileged cannot be honoured"},

	{`entrypoint: [a], command: -v`, `command = ["a"] args = ["-v"]`, ""},
	{`entrypoint: null, command: b`, `image = "x" args = ["b"]`, ""},
	{`entrypoint: [], command: b`, `image = "x" command = ["b"] network`, ""},
	{`entrypoint: [""]`, "", "!the empty entrypoint"},
	{`command: []`, "", "the empty command"},
	{`entrypoint: ../run.sh`, `["CHANGE-ME"]`, "!the command cannot be used"},
	{`entrypoint: [a, "&&", b]`, `["a", "&&", "b"]`, "no shell"},
	{`entrypoint: [sh, -c, "echo $${A}$${host.name} $$C"]`, `"echo $${A}$${host.name} $C"`, ""},
	{`command: "serve ${NEVER}"`, `args = ["serve"]`, "NEVER"},
	{
		`environment: {A: "db:5432", DB_HOST: db, my-key: 1, "A:B": 2, 2FA: 3, PORT_HTTP: 4, NEVER: }`,
		`A = "db:5432" "A:B" = "2" DB_HOST = "db" PORT_HTTP = "4" my-key = "1" }`, "",
	},
	{`environment: {GANGLION_APP: x}`, "", "!set by the agent"},

	{`ports: ["8080:80", "127.0.0.1:8081:80"]`, `port "port-80" { static = 80 publish = "8080" } port "port-80-2" { static = 80 publish = "127.0.0.1:8081" }`, ""},
	{`ports: ["53:53", "53:53/udp"], expose: [53]`, `} port "port-53" { static = 53 publish = "53" protocol = "tcp+udp" } restart`, ""},
	{`ports: ["10000-10100:10000-10100/udp"]`, `static = 10000 publish = "10000" protocol = "udp" count = 101 }`, ""},
	{`ports: [3000]`, `static = 3000 publish = "2`, ""},
	{`ports: ["[::1]:80:80"]`, "", "!IPv4 only"},
	{`expose: [9000]`, `port "port-9000" { static = 9000 }`, ""},
	{`network_mode: host, ports: ["80:80"]`, `run { image = "x" network = "host" } port "port-80" { static = 80 }`, ""},
	{`network_mode: none`, `network = "none"`, ""},
	{`network_mode: "service:db"`, `network = "app:myshop-db"`, ""},
	{`network_mode: "container:other"`, "", "!network_mode"},
	{
		`networks: {back: {aliases: [www]}, proxy: }, container_name: front`,
		`network "back" { aliases = ["front", "www"] internal = true } network "edge" { aliases = ["front"] external = true }`, "",
	},
	{`hostname: box`, `hostname = "box" } network "default" { aliases = ["box"] }`, ""},
	{`networks: [lan]`, "", "!macvlan"},
	{`networks: {back: {ipv4_address: 10.1.1.1}}`, "", "the mesh assigns addresses"},
	{`networks: {back: {ipv4_address: 10.1.1.1}}, environment: {A: "10.1.1.1:53"}`, "", "!the project uses it"},
	{`extra_hosts: ["engine:host-gateway"], dns: 192.0.2.53`, `extra_hosts = { engine = "host-gateway" } dns = ["192.0.2.53"]`, ""},

	{`volumes: ["data:/TV Shows/", /srv/cache]`, `volume "cache" { path = "/srv/cache" } volume "data" { path = "/TV Shows" }`, ""},
	{
		`volumes: ["./absent:/x", "~/.n8n:/n8n", "./void:/y:ro"]`,
		`volume "absent" { path = "/x" } volume "n8n" { path = "/n8n" } volume "void" { path = "/y" read_only = true }`, "",
	},
	{`volumes: ["./html:/html"]`, `volume "html" { path = "/html" source = "./html" keep_first = true }`, ""},
	{`volumes: ["/srv/My Shop/html:/html:ro"]`, `file "/html" { source = "./html" }`, ""},
	{
		`volumes: ["./a.conf:/etc/a.conf", "./sql:/docker-entrypoint-initdb.d"]`,
		`{ source = "./sql" } file "/etc/a.conf" { source = "./a.conf" writable = true }`, "",
	},
	{`volumes: ["./absent.conf:/etc/a.conf"]`, "", "!does not exist"},
	{`volumes: ["./app.db:/app.db"]`, "", "!mount its directory"},
	{`volumes: ["./pg:/x"]`, `volume "pg" { path = "/x" mode = "0755" }`, "!--copy-data"},
	{`volumes: ["./uploads:/x"]`, `volume "uploads" { path = "/x" mode = "0755" }`, "!--copy-data"},
	{`volumes: ["/srv/music:/music:ro"]`, `mount "/music" { host = "/srv/music" read_only = true } restart`, ""},
	{`volumes: ["/srv/music:/music"]`, `mount "/music" { host = "/srv/music" } volume "state" {}`, ""},
	{`volumes: ["/etc/localtime:/etc/localtime"]`, `read_only = true optional = true } restart`, ""},
	{`volumes: ["nas:/x"]`, `mount "/x" { host = "/mnt/nas" }`, ""},
	{`volumes: ["cloud:/x"]`, "", "!volume driver"},
	{`volumes: ["/run/docker.sock:/x.sock:ro"]`, "", "!needs Docker"},
	{
		`volumes: [{type: tmpfs, target: /x, tmpfs: {size: 1m}}], tmpfs: ["/y:mode=1750,exec"]`,
		`tmpfs "/x" { size = "1MiB" } tmpfs "/y" { mode = "1750" exec = true }`, "",
	},
	{
		`configs: [{source: site, target: /etc/site, mode: 0440, uid: "33"}, motd]`,
		`{ source = "./a.conf" mode = "0440" owner = "33" } file "/motd" { content = "yes $${A}"`, "",
	},
	{`secrets: [tls]`, `content = "${secret.tls.value}"`, ""},

	{`user: "1000:users", working_dir: /app`, `user = "1000:users" dir = "/app"`, ""},
	{`cap_add: [net_admin, CAP_NET_ADMIN, NET_ADMN]`, `capabilities = ["NET_ADMIN"]`, "!did you mean"},
	{
		`cap_drop: [ALL], security_opt: ["no-new-privileges:true", seccomp=unconfined], group_add: [video]`,
		`drop_capabilities = ["ALL"] no_new_privileges = true groups = ["video"]`, "",
	},
	{`security_opt: ["seccomp:own.json"]`, "", "!security_opt"},
	{`devices: ["/dev/a:/dev/a", "/dev/b:/dev/c:rwm", {source: /dev/d, target: /dev/e}]`, `["/dev/a", "/dev/b:/dev/c", "/dev/d:/dev/e"]`, ""},
	{`devices: ["/dev/a:/dev/a:r"]`, `["/dev/a"]`, "!may read and write"},
	{`privileged: true, pid: host`, `privileged = true pid = "host"`, ""},
	{`pid: "service:db"`, "", "!pid"},
	{
		`init: true, shm_size: 1gb, read_only: true, sysctls: [net.core.somaxconn=9]`,
		`init = true shm_size = "1GiB" sysctls = { "net.core.somaxconn" = "9" } read_only = true`, "",
	},
	{
		`ulimits: {nofile: {soft: 1024, hard: -1}, memlock: -1, nproc: {soft: 5, hard: 9}}`,
		`open_files = 1048576 network = "own" ulimits = { memlock = "unlimited" nproc = "5:9" }`, "",
	},
	{`runtime: nvidia`, "", "!no other runtime"},
	{`platform: wasi/wasm`, "", "!platform"},
	{`platform: linux/amd64, runtime: runc`, "", "no effect: platform"},

	{`healthcheck: {test: [CMD, x], start_period: 5m}`, `grace = "5m" live = false }`, ""},
	{`healthcheck: {test: "curl http://a", interval: 1d}`, `["/bin/sh", "-c", "curl http://a"] every = "24h"`, ""},
	{`healthcheck: {interval: 5s}`, "", "the image's check applies"},
	{`healthcheck: {test: x, disable: true}`, `check "process" {}`, ""},
	{`healthcheck: {test: [NONE]}`, `check "process" {}`, ""},
	{`depends_on: {db: {condition: service_healthy}}`, `after = ["myshop-db"] after_timeout = "5m"`, ""},
	{`restart: "no"`, `restart { on = "failure" limit = 0 } update { on_failure = "hold" }`, ""},
	{`restart: on-failure`, `restart { on = "failure" } }`, ""},
	{`x-ganglion: {restart: {on: boot}}`, `restart { on = "boot" }`, ""},
	{`x-ganglion: {wait_for: [/mnt/a, time-sync.target]}`, `wait_for = ["/mnt/a", "time-sync.target"]`, ""},
	{`x-ganglion: {schedule: "@daily", wait_for: [/a], max_delay: 5m}`, `wait_for = ["/a"] max_delay = "5m"`, ""},
	{`stop_signal: SIGINT, x-ganglion: {stop: {first_signal: SIGQUIT, main_only: true}}`, `signal = "SIGINT" first_signal = "SIGQUIT" main_only = true`, ""},
	{`restart: sometimes`, "", "!is not a policy"},
	{`deploy: {mode: replicated-job}, restart: "on-failure:2"`, `once = true run { image = "x" network = "own" } restart { limit = 2 }`, ""},
	{`deploy: {replicas: 0}`, `count = 0`, ""},
	{`deploy: {resources: {reservations: {memory: 1g}}}`, "", "no effect: deploy.resources.reservations.memory"},
	{`mem_limit: 1.5gb, cpus: 0.5`, `resources { cpu_limit = 0.5 memory_limit = "1536MiB" }`, ""},
	{`deploy: {placement: {constraints: [node.hostname == h1, node.labels.zone != c]}}`, `require = ["zone != 'c'"] host = "h1"`, ""},
	{`deploy: {placement: {constraints: [node.labels.in == a]}}`, "", "!give the hosts a label"},
	{`stop_signal: "3", stop_grace_period: 0s`, `signal = "SIGQUIT" grace = "1ms"`, ""},
	{`"a\e[2J\napp": 1`, "", `!a\x1b[2J\napp is no key`},
}

// hostNetworkCases are for a mesh in which no host can give a copy its own network.
var hostNetworkCases = []keyCase{
	{`environment: {A: "db:5432,db:5432"}`, `A = "${app.myshop-db.port-5432},${app.myshop-db.port-5432}"`, ""},
	{`environment: {A: "postgres://db:db@db/db"}`, `A = "postgres://db:db@${app.myshop-db.port-5432}/db"`, ""},
	{`environment: {A: "jdbc:postgresql://store:5432/x"}`, `A = "jdbc:postgresql://${app.myshop-db.port-5432}/x"`, ""},
	{`environment: {A: "amqp://mq"}`, `A = "amqp://${app.myshop-mq.port-5672}"`, "port 5672 is added"},
	{`environment: {PGHOST: db, PGPORT: 5432}`, `PGHOST = "${app.myshop-db.port-5432.host}" PGPORT = "${app.myshop-db.port-5432.port}"`, ""},
	{`environment: {DB_HOST: db}`, `DB_HOST = "${app.myshop-db.port-5432.host}"`, "pass the port too"},
	{`environment: {MQ_HOST: mq}`, `MQ_HOST = "myshop-mq.main.internal"`, "list the port of myshop-mq in expose"},
	{`environment: {REDIS_HOST: cache}`, `"${app.myshop-cache.port-6379.host}"`, "pass the port too"},
	{`environment: {A: "cache:6379"}`, `"${app.myshop-cache.port-6379}"`, ""},
	{`environment: {A: "postgresql+asyncpg://u@db/x"}`, `u@${app.myshop-db.port-5432}/x"`, ""},
	{`environment: {A: "host=db user=db"}`, `"host=${app.myshop-db.port-5432.host} user=db"`, "pass the port too"},
	{`command: ["--to=db:5432", "db:5432"]`, `args = ["--to=${app.myshop-db.port-5432}", "${app.myshop-db.port-5432}"]`, ""},
	{`command: [sh, -c, "psql -h db"]`, `"psql -h ${app.myshop-db.port-5432.host}"`, "pass the port too"},
	{`command: ping db`, `["ping", "db"]`, "write myshop-db.main.internal"},
	{`environment: {A: "db:17"}`, `A = "db:17"`, "does not resolve"},
	{`environment: {A: "https://db:5432"}`, `A = "https://db:5432"`, "does not resolve"},
	{`environment: {A: "http://a:8000"}`, `A = "http://a:8000"`, "does not resolve"},
	{`environment: {A: /var/db, B: "db.example:5432", DB_USER: db}`, `{ A = "/var/db" B = "db.example:5432" DB_USER = "db" }`, ""},
	{`entrypoint: psql -h db`, `["psql", "-h", "${app.myshop-db.port-5432.host}"]`, "pass the port too"},
	{`healthcheck: {test: "curl http://a:80"}`, `"curl http://localhost:80"`, ""},
	{`image: store, command: work`, `expose = false`, "ports free for app myshop-db"},
	{`ports: ["8053:5353/udp", 5353]`, `port "port-5353" { static = 5353 protocol = "tcp+udp" }`, "clients use 5353"},
	{`ports: ["[::1]:7000-7001:7000-7001"]`, `static = 7000 } port "port-7001"`, "!open on all addresses"},
	{`expose: [5432]`, `static = 5432`, "need different hosts"},
}

func caseFile(keys string) string {
	if !strings.HasPrefix(keys, "image:") && !strings.HasPrefix(keys, "build:") {
		keys = "image: x, " + keys
	}
	return "services:\n  a: {" + keys + `}
  db: {image: store, expose: [5432], networks: {default: {aliases: [store]}}}
  mq: {image: mq}
  cache: {image: "redis:7"}
networks: {back: {internal: true}, proxy: {name: edge, external: true}, lan: {driver: macvlan}}
volumes: {data: , cloud: {driver: plugin}, nas: {driver_opts: {type: none, o: bind, device: /mnt/nas}}}
configs: {site: {file: a.conf}, motd: {content: "$SET $${A}"}}
secrets: {tls: {external: true}}
`
}

func TestEachComposeKeyIsConvertedAsExpected(t *testing.T) { testKeys(t, cases, Options{}) }

func TestEachComposeKeyIsConvertedForTheHostNetwork(t *testing.T) {
	testKeys(t, hostNetworkCases, Options{HostNetwork: true, Dev: true})
}

func testKeys(t *testing.T, cases []keyCase, o Options) {
	for _, tc := range cases {
		result, err := convert(t, caseFile(tc.keys), o)
		if err != nil {
			t.Errorf("%s: %v", tc.keys, err)
			continue
		}
		a := result.Intents.Apps[0]
		if app := printed(t, a); !strings.Contains(app, tc.hcl) {
			t.Errorf("%s:\n got %s\nwant %s", tc.keys, app, tc.hcl)
		}
		note, refuses := strings.CutPrefix(tc.note, "!")
		if notes := fmt.Sprint(result.Notes); !strings.Contains(notes, note) || note == "" && strings.Contains(notes, ": "+a.Name+": ") {
			t.Errorf("%s: want the note %q: %s", tc.keys, note, notes)
		}
		direct := o
		direct.Direct = true
		_, err = convert(t, caseFile(tc.keys), direct)
		if e, refused := errors.AsType[*Error](err); refused != refuses || refused && e.Causes[0].Line == 0 {
			t.Errorf("%s: want a refusal with a line: %v; got %v", tc.keys, refuses, err)
		}
	}
}
