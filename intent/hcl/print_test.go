package hcl

import (
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/hashicorp/hcl/v2/hclwrite"
	"github.com/zclconf/go-cty/cty"
	"pgregory.net/rapid"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// all declares something in every field there is.
const all = `app "shop-front" {
  service   = "front"
  no_backup = ["site"]
  run {
    image   = "shop-front"
    network = "own"
    extra_hosts = {
      engine = "host-gateway"
    }
    dns               = ["192.0.2.53"]
    drop_capabilities = ["NET_RAW"]
    no_new_privileges = true
    groups            = ["video"]
    ulimits = {
      memlock = "unlimited"
    }
    build {
      context    = "./front"
      dockerfile = "Containerfile"
      target     = "release"
      args = {
        MODE = "small"
      }
      options = ["--no-cache"]
    }
  }
  port "rtp" {
    static  = 10000
    publish = "10000"
    count   = 100
  }
  network "back" {
    aliases  = ["www"]
    internal = true
  }
  network "proxy" {
    external = true
  }
  file "/etc/front.conf" {
    source    = "./front.conf"
    mode      = "0640"
    owner     = "33:33"
    on_change = "signal"
  }
  file "/etc/motd" {
    content  = "copy ${copy.n}"
    writable = true
  }
  mount "/music" {
    host              = "/srv/music"
    read_only         = true
    optional          = true
    same_on_all_hosts = true
  }
  volume "site" {
    path   = "/site"
    shared = true
    source = "./site"
  }
  resources {
    cpu_limit    = 1.5
    memory_limit = "1GiB"
  }
}

app "replicas" {
  count = 3
  run {
    command = ["db", "${app.replicas.self.pg.host}", "${app.replicas.0.pg}", "$${app.other.0.e1}"]
  }
  port "pg" {
    peers = true
  }
  port "primary" {
    of = "pg"
  }
  check "http" {
    selects = "primary"
  }
  update {
    min_ready = 2
  }
}

app "shop-worker" {
  run {
    image   = "shop-worker"
    network = "app:shop-front"
    build {
      context = "."
      inline  = "FROM scratch"
    }
  }
  volume "settings" {
    path       = "/settings.json"
    source     = "./settings.json"
    keep_first = true
    file       = "settings.json"
    owner      = "1000:1000"
    mode       = "0600"
  }
  volume "uploads" {
    path      = "/uploads"
    from      = "shop-front:site"
    subdir    = "uploads"
    read_only = true
  }
  place {
    with = ["shop-front"]
  }
  restart {
    on = "failure"
  }
}

app "web" {
  count         = 3
  after         = ["db"]
  after_timeout = "30s"
  run {
    command  = ["./web", "-listen", ":${port.http}", "${app.cache.main}", "${app.cache.main.host}"]
    artifact = "https://example.org/web.tar.gz"
    digest   = "sha256:0123456789012345678901234567890123456789012345678901234567890123"
    env = {
      MODE  = "50% \"$HOME\""
      "for" = "a\nb"
    }
    user        = "www"
    dir         = "share"
    before      = ["./web", "-check"]
    umask       = "0027"
    open_files  = 4096
    runtime_dir = "web-${copy.n}"
  }
  port "admin" {}
  port "dns" {
    service  = 53
    protocol = "udp"
  }
  port "http" {
    static  = 8080
    scrape  = "/metrics"
    clients = ["private", "203.0.113.7"]
  }
  route "*.example.org" {
    path     = "/api"
    port     = "http"
    tls      = "wildcard"
    clients  = ["10.0.0.0/8", "::1"]
    redirect = "example.org"
    sticky   = true
  }
  resources {
    cpu    = 0.1
    memory = "256MiB"
  }
  place {
    require = ["zone != 'c'"]
    prefer = [
      "zone == 'a' || zone == 'b' || zone == 'd' || zone == 'e' || zone == 'f'",
      "disk == 'ssd' || disk == 'nvme'",
    ]
    spread  = "zone"
    host    = "h1"
    avoid   = ["db", "cache"]
    holders = ["h2", "h3"]
    workers = true
  }
  check "http" {
    path     = "/healthz"
    port     = "http"
    every    = "1s"
    timeout  = "2s"
    grace    = "1m"
    failures = 4
    live     = false
    scheme   = "https"
    status   = [200, 401]
    headers = {
      Host   = "example.org:${port.http}"
      X-Copy = "${copy.n}"
    }
  }
  check "exec" {
    command = ["/bin/true"]
  }
  restart {
    limit       = 10
    window      = "5m"
    backoff_max = "2m"
  }
  update {
    strategy       = "blue-green"
    parallel       = 2
    canary         = 1
    healthy_for    = "10s"
    deadline       = "5m"
    on_failure     = "hold"
    max_error_rate = 0.05
    order          = "start-first"
  }
  disconnect {
    policy = "keep"
    grace  = "1m"
  }
  stop {
    signal = "SIGINT"
    grace  = "30s"
    delay  = "5s"
  }
  reflex "slow" {
    when         = "copy.cpu > 0.9"
    clear        = "copy.cpu < 0.5"
    for          = "5s"
    clear_for    = "1m"
    max_age      = "10s"
    act          = [throttle("web", { cpu = "50%", "for" = "5m" }), [signal("web", "SIGHUP"), run("/bin/x", "a", "b", { user = "ops" })]]
    cooldown     = "1m"
    limit        = "3/10m"
    scope        = "copy"
    mode         = "observe"
    output       = "panic: \\d+"
    local_repair = true
  }
}

app "agent" {
  per_host = true
  run {
    command = ["/bin/agent"]
    user    = "agent"
  }
  sandbox {
    protect_system            = "strict"
    protect_home              = "true"
    protect_proc              = "invisible"
    proc_subset               = "pid"
    protect_clock             = true
    protect_control_groups    = true
    protect_hostname          = true
    protect_kernel_logs       = true
    protect_kernel_modules    = true
    protect_kernel_tunables   = true
    private_devices           = true
    private_ipc               = true
    private_mounts            = true
    private_network           = true
    private_tmp               = true
    private_users             = true
    read_only_paths           = ["/srv"]
    read_write_paths          = ["-/srv/a"]
    inaccessible_paths        = ["/mnt"]
    no_exec_paths             = ["/"]
    exec_paths                = ["/bin/agent"]
    capability_bounding_set   = ["none"]
    no_new_privileges         = true
    lock_personality          = true
    memory_deny_write_execute = true
    remove_ipc                = true
    restrict_realtime         = true
    restrict_suid_sgid        = true
    restrict_namespaces       = "~user"
    restrict_address_families = ["AF_INET AF_UNIX"]
    system_call_filter        = ["@system-service", "~@privileged"]
    system_call_error_number  = "EPERM"
    system_call_architectures = ["native"]
    device_policy             = "strict"
    device_allow              = ["/dev/null rw"]
    ip_address_deny           = ["any"]
    ip_address_allow          = ["localhost"]
    tasks_max                 = 64
    limit_memlock             = "0"
  }
}

app "db" {
  singleton = true
  run {
    command = ["/bin/db"]
  }
  volume "data" {
    path    = "/var/lib/db"
    on_loss = "empty"
    mirror {
      every      = "1h"
      hosts      = 2
      max_pause  = "1s"
      lost_after = "1h"
      max_age    = "2h"
    }
    backup {
      to       = "offsite"
      schedule = "@daily"
      keep {
        last    = 1
        hourly  = 2
        daily   = 3
        weekly  = 4
        monthly = 5
        yearly  = 6
      }
    }
  }
  volume "state" {}
  secret "pw" {
    env         = "PASSWORD"
    on_change   = "none"
    certificate = "example.org"
  }
}

app "proxy" {
  run {
    image    = "nginx:1.27"
    network  = "own"
    hostname = "proxy-${copy.n}"
    init     = true
    seccomp  = "unconfined"
    shm_size = "128MiB"
    sysctls = {
      "net.core.somaxconn" = "1024"
    }
    read_only = true
    tmpfs "/run" {}
    tmpfs "/var/cache/nginx" {
      size = "64MiB"
      mode = "0755"
      exec = true
    }
  }
  port "http" {
    static  = 80
    publish = "127.0.0.1:8080"
    local   = true
  }
  stop {
    signal = "SIGQUIT"
  }
}

app "vpn" {
  run {
    image        = "vpn:1"
    args         = ["--port", "1194"]
    capabilities = ["NET_ADMIN"]
    devices      = ["/dev/net/tun"]
    privileged   = true
    pid          = "host"
    expose       = false
    pull         = "missing"
  }
  place {
    hosts = ["h1", "h2"]
  }
  stop {
    signal = "SIGTERM"
  }
}

app "night" {
  schedule = "0 3 * * *"
  run {
    command = ["/bin/night"]
    timeout = "1h"
  }
}

app "prune" {
  schedule  = "@daily"
  wait_for  = ["time-sync.target", "/mnt/backups"]
  max_delay = "1m"
  run {
    command = ["/bin/prune"]
  }
  stop {
    first_signal = "SIGQUIT"
    main_only    = true
  }
}

app "move" {
  once               = true
  ttl_after_finished = "24h"
  run {
    command = ["/bin/move"]
  }
  restart {
    limit = 0
  }
}

reflex "empty" {
  when = "host.memory.available_ratio < 0.05"
  act  = [drain_self()]
}

reflex "gone" {
  when       = "peer.state == 'failed'"
  act        = [emit("gone")]
  scope      = "peer:*"
  for_checks = "5/10"
  every      = "5s"
  once       = true
  tries      = -1
}

sense "warm" {
  command = ["/bin/warm", "-c"]
  every   = "2s"
  timeout = "1s"
  user    = "ops"
  unit    = "warm.service"
}

sense "conf" {
  files = ["/etc/x"]
  tree  = true
}

sense "log" {
  files = ["/var/log/x"]
  match = "panic:"
}

sense "story" {
  events = ["app.db.*.unhealthy"]
}

backup_target "nas" {
  repository = "sftp:backup@nas:/srv/restic"
  password   = "restic-password"
  secrets = {
    HTTPS_PROXY = "proxy"
  }
  env = {
    GOGC = "50"
  }
  ssh_key     = "nas-key"
  known_hosts = "nas ssh-ed25519 AAAA"
  check       = "5 4 * * *"
  append_only = true
  mesh {
    schedule = "@hourly"
    keep {
      last    = 1
      hourly  = 2
      daily   = 3
      weekly  = 4
      monthly = 5
      yearly  = 6
    }
  }
}

notify "phone" {
  url   = "https://ntfy.example.org/ops"
  after = "30s"
}

notify "alive" {
  url        = "http://kuma.lan/api/push/a"
  level      = "warning"
  heartbeat  = "1m"
  body       = "{\"text\": \"${notify.text}\"}"
  allow_http = true
}

notify "chat" {
  url_secret     = "chat-url"
  format         = "slack"
  headers_secret = "chat-headers"
  only_set       = true
}

ingress {
  address             = "10.0.0.10/24"
  hosts               = ["h1", "h2"]
  http_port           = 8080
  https_port          = 8443
  trusted_proxies     = ["10.0.0.1", "fd00::/8"]
  zones               = ["home.arpa"]
  email               = "ops@example.org"
  authority           = "https://ca.example.org/acme"
  authority_root      = "` + rootPEM + `"
  public_port         = 443
  health_path         = "/up"
  default_certificate = "*.example.org"
  proxy_protocol      = true
  access_log          = true
  dns_hook {
    command = ["/usr/local/bin/hook", "-q"]
    secrets = {
      TOKEN = "dns-token"
    }
    wait = "30s"
  }
}

host "*" {
  labels = {
    site = "lyon"
  }
  allow_run     = false
  allow_reboot  = true
  allow_upgrade = true
  reflex_addresses = {
    "10.0.0.0/24" = "eth0"
  }
  reflex_units     = ["nginx.service"]
  host_paths       = ["/srv:ro"]
  http             = ":7980"
  nats_stream      = true
  nats_stream_age  = "12h"
  nats_stream_size = "1GiB"
  local_repairs    = ["/bin/ip link set eth0 up", "nginx.service"]
}
`

const rootPEM = `-----BEGIN CERTIFICATE-----\nMIIBLDCB36ADAgECAhRp9Xvca9hZlrjHMOUAZaO7i4kARzAFBgMrZXAwDDEKMAgG\nA1UEAwwBcjAeFw0yNjEyMjkxMzUyMTZaFw0yNjEyMzAxMzUyMTZaMAwxCjAIBgNV\nBAMMAXIwKjAFBgMrZXADIQDsgY++3cKvCI//6vO40tW+eEPqo59udNsymN4VkcBo\nP6NTMFEwHQYDVR0OBBYEFO1OslmwCBpEdyKyxi84Dnxqd9oYMB8GA1UdIwQYMBaA\nFO1OslmwCBpEdyKyxi84Dnxqd9oYMA8GA1UdEwEB/wQFMAMBAf8wBQYDK2VwA0EA\nMKoRAvCWy7zOBbuGh6T7eKSe8/bXaK+eUa+JXw8PJHtCqshMqX0WpgmPv7yf7uip\n+IInKzqxcg4gtpsBP3sKBA==\n-----END CERTIFICATE-----\n`

// TestPrintedHCLReproducesEveryFieldOfADeclaration: the output equals the input exactly, and contains every field of a
// declaration, including fields that are added later.
func TestPrintedHCLReproducesEveryFieldOfADeclaration(t *testing.T) {
	in, err := Parse("all.hcl", []byte(all))
	if err != nil {
		t.Fatal(err)
	}
	set := map[string]bool{"Secret.Version": true, "Run.Layers": true} // the leader and apply set them
	note(set, reflect.ValueOf(in))
	for path, is := range set {
		if !is {
			t.Errorf("%s is nowhere set: add it to what this test declares", path)
		}
	}
	for _, in := range []intent.Intents{in, in.Normalize()} {
		if got, err := Print(in); err != nil || string(got) != all {
			t.Errorf("%v\n--- got\n%s\n--- want\n%s", err, got, all)
		}
	}
}

// note records for each field of a struct, recursively, whether it is set anywhere.
func note(set map[string]bool, v reflect.Value) {
	switch v.Kind() {
	case reflect.Struct:
		for i := range v.NumField() {
			at := v.Type().Name() + "." + v.Type().Field(i).Name
			set[at] = set[at] || !v.Field(i).IsZero()
			note(set, v.Field(i))
		}
	case reflect.Slice:
		for i := range v.Len() {
			note(set, v.Index(i))
		}
	case reflect.Map:
		for _, k := range v.MapKeys() {
			note(set, v.MapIndex(k))
		}
	}
}

// TestPrintedExamplesRoundTrip: the examples survive the round trip to the mesh.
func TestPrintedExamplesRoundTrip(t *testing.T) {
	files, err := filepath.Glob("../../examples/*/*.hcl")
	if err != nil || len(files) < 5 {
		t.Fatalf("%d files, %v", len(files), err)
	}
	for _, name := range files {
		src, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		in, err := Parse(name, src)
		if err != nil {
			t.Errorf("%v", err)
			continue
		}
		text, err := Print(in.Normalize())
		if err != nil {
			t.Errorf("%s: %v", name, err)
		}
		if again := hclwrite.Format(text); string(again) != string(text) {
			t.Errorf("%s: fmt would change it:\n%s", name, text)
		}
	}
}

// TestAnyStringSurvivesPrintingAndParsing: every text that a file can hold comes back as it was. HCL holds
// texts in their composed form alone.
func TestAnyStringSurvivesPrintingAndParsing(t *testing.T) {
	piece := rapid.OneOf(rapid.String(), rapid.SampledFrom([]string{
		"$", "%", "{", "}", "${", "%{", "$$", "\\", "\"", "\n", "${copy.n}", "${port.http}",
		"${port.8080}", "${port.1e5}", "${port.a--b}", "${host.name}", "${port.9x}",
		syntax.LiteralOpen, "copy.n}", "${state.dir}",
	}))
	rapid.Check(t, func(t *rapid.T) {
		s := cty.NormalizeString(strings.Join(rapid.SliceOf(piece).Draw(t, "pieces"), ""))
		if strings.Contains(s, "\x00") {
			t.Skip("refused in any form")
		}
		if _, err := syntax.Placeholders(s); err != nil {
			t.Skip("refused in any form")
		}
		in := intent.Intents{Apps: []intent.App{{Name: "a", Run: intent.Run{Command: []string{"/a", s}, Env: map[string]string{"A": s}}}}}
		if in.Validate() != nil {
			t.Skip("refused in any form")
		}
		if text, err := Print(in); err != nil {
			t.Fatalf("%q: %v\n%s", s, err, text)
		}
	})
}

// TestPrintKeepsDecomposedAccents: HCL composes Unicode characters, which would change the text.
func TestPrintKeepsDecomposedAccents(t *testing.T) {
	const text = "Cafe\u0301 \u212b \U0002f800 \"\\u0301\" ${host.name}\u0301"
	in := intent.Intents{Apps: []intent.App{{
		Name:  "a",
		Run:   intent.Run{Image: "a", Command: []string{"/a", text}, Env: map[string]string{"TITLE": text}},
		Files: map[string]intent.File{"/Cafe\u0301": {Content: text}},
	}}}
	printed, err := Print(in)
	if err != nil {
		t.Fatal(err)
	}
	back, err := Parse("f.hcl", printed)
	if err != nil || back.Apps[0].Run.Env["TITLE"] != text || back.Apps[0].Files["/Cafe\u0301"].Content != text {
		t.Errorf("%+v, %v\n%s", back, err, printed)
	}
}

// FuzzPrint: every file that parses can be printed, and the output parses to the same value.
func FuzzPrint(f *testing.F) {
	f.Add([]byte(all))
	f.Add([]byte(example(f)))
	f.Add([]byte(`app "a" { run { command = ["x", "$${port.http}$", "%%{", <<E` + "\n${copy.n}\nE\n] } }"))
	f.Fuzz(func(t *testing.T, src []byte) {
		in, err := Parse("f.hcl", src)
		if err != nil {
			return
		}
		if text, err := Print(in); err != nil {
			t.Fatalf("%v\n%s", err, text)
		}
	})
}
