app "image" {
  service       = "web"
  count         = 2
  after         = ["db"]
  after_timeout = "1m"
  run {
    image             = "docker.io/library/nginx:1"
    command           = ["nginx"]
    args              = ["-g", "${copy.n}"]
    env               = { MODE = "a" }
    user              = "101"
    dir               = "/srv"
    umask             = "0027"
    open_files        = 4096
    capabilities      = ["NET_ADMIN"]
    devices           = ["/dev/net/tun"]
    pid               = "own"
    expose            = false
    network           = "own"
    hostname          = "web"
    init              = true
    seccomp           = "unconfined"
    shm_size          = "64MiB"
    sysctls           = { "net.core.somaxconn" = "1024" }
    read_only         = true
    extra_hosts       = { peer = "192.0.2.1" }
    dns               = ["192.0.2.53"]
    drop_capabilities = ["MKNOD"]
    no_new_privileges = true
    groups            = ["audio"]
    ulimits           = { nproc = "64" }
    tmpfs "/run" {
      size = "8MiB"
      mode = "0755"
      exec = true
    }
  }
  port "http" {
    static  = 80
    service = 8080
    publish = "8081"
    scrape  = "/metrics"
  }
  port "media" {
    static   = 5000
    publish  = "5000"
    protocol = "udp"
    count    = 4
  }
  network "back" {
    aliases  = ["www"]
    internal = true
  }
  network "shared" {
    external = true
  }
  route "example.org" {
    path = "/shop"
    port = "http"
    tls  = "off"
  }
  file "/etc/a.conf" {
    content   = "a"
    mode      = "0600"
    owner     = "101"
    on_change = "none"
  }
  file "/etc/b" {
    source   = "./b"
    writable = true
  }
  mount "/host" {
    host      = "/srv/x"
    read_only = true
    optional  = true
  }
  volume "up" {
    path      = "/up"
    from      = "db"
    subdir    = "a"
    read_only = true
  }
  secret "key" {
    env       = "KEY"
    on_change = "restart"
  }
  resources {
    cpu          = 0.5
    memory       = "64MiB"
    cpu_limit    = 1
    memory_limit = "128MiB"
  }
  place {
    require = ["zone == 'a'"]
    prefer  = ["disk == 'ssd'"]
    hosts   = ["h1", "h2"]
    avoid   = ["batch"]
    with    = ["db"]
  }
  check "http" {
    path     = "/up"
    port     = "http"
    every    = "3s"
    timeout  = "2s"
    grace    = "20s"
    failures = 2
    live     = false
    scheme   = "https"
    status   = [200, 401]
    headers  = { Host = "example.org" }
  }
  check "exec" {
    command = ["true"]
  }
  restart {
    on          = "failure"
    limit       = 3
    window      = "5m"
    backoff_max = "30s"
  }
  update {
    parallel       = 2
    canary         = 1
    healthy_for    = "10s"
    deadline       = "3m"
    on_failure     = "hold"
    max_error_rate = "5%"
  }
  disconnect {
    policy = "keep"
  }
  stop {
    signal = "SIGINT"
    grace  = "20s"
    delay  = "2s"
  }
  reflex "slow" {
    when = "copy.memory > 1"
    act  = [restart("self")]
  }
}

app "db" {
  singleton = true
  run {
    command     = ["bin/db"]
    artifact    = "https://example.org/db.tar.gz"
    digest      = "sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef"
    runtime_dir = "db"
  }
  volume "data" {
    on_loss = "mirror"
    mirror {
      every      = "1m"
      hosts      = 2
      max_pause  = "3s"
      lost_after = "5m"
    }
    backup {
      to       = "far"
      schedule = "0 4 * * *"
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
  place {
    host = "h1"
  }
}

app "built" {
  run {
    privileged = true
    build {
      context    = "./web"
      dockerfile = "Containerfile"
      target     = "run"
      args       = { A = "1" }
      options    = ["--pull"]
    }
  }
  volume "up" {
    path   = "/up"
    shared = true
    source = "./seed"
    mirror {}
  }
}

app "inline" {
  count = 2
  run {
    build {
      inline = "FROM scratch"
    }
  }
  place {
    spread = "zone"
  }
  update {
    strategy = "blue-green"
  }
  disconnect {
    grace = "20s"
  }
}

app "each" {
  per_host = true
  run {
    command = ["/bin/true"]
  }
}

app "nightly" {
  schedule = "@every 1d"
  run {
    command = ["/bin/true"]
    timeout = "1h"
  }
  restart {
    limit = 0
  }
}

app "migrate" {
  once               = true
  ttl_after_finished = "1h"
  run {
    command = ["/bin/true"]
  }
}

reflex "full" {
  when      = "disk.used > 0.9"
  clear     = "disk.used < 0.8"
  for       = "1m"
  clear_for = "2m"
  max_age   = "3m"
  act       = [emit("full"), webhook("https://example.org/hook", { host = "${host.name}" })]
  cooldown  = "4m"
  limit     = "3/1d"
  scope     = "host"
  mode      = "observe"
}

sense "queue" {
  command = ["/bin/true"]
  every   = "20s"
  timeout = "3s"
  user    = "nobody"
}

sense "paths" {
  files = ["/etc/hosts"]
}

sense "news" {
  events = ["host.failed"]
}

backup_target "far" {
  repository  = "sftp:backup@example.org:/repo"
  password    = "restic"
  secrets     = { AWS_SECRET_ACCESS_KEY = "token" }
  env         = { AWS_DEFAULT_REGION = "a" }
  ssh_key     = "ssh"
  known_hosts = "example.org ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIOMqqnkVzrm0SdG6UOoqKLsabgH5C9okWi0dh2l9GKJl"
  check       = "0 5 * * 1"
  mesh {
    schedule = "0 6 * * *"
    keep {
      last = 3
    }
  }
}

notify "phone" {
  url    = "https://example.org/hook"
  format = "json"
  after  = "1m"
}

notify "chat" {
  url_secret = "chat"
}

ingress {
  address         = "192.0.2.10/24"
  hosts           = ["h1"]
  http_port       = 8080
  https_port      = 8443
  trusted_proxies = ["192.0.2.0/24"]
  zones           = ["lan"]
  email           = "ops@example.org"
  authority       = "https://example.org/acme"
  authority_root  = "-----BEGIN CERTIFICATE-----\nMIIBLDCB36ADAgECAhRp9Xvca9hZlrjHMOUAZaO7i4kARzAFBgMrZXAwDDEKMAgG\nA1UEAwwBcjAeFw0yNjEyMjkxMzUyMTZaFw0yNjEyMzAxMzUyMTZaMAwxCjAIBgNV\nBAMMAXIwKjAFBgMrZXADIQDsgY++3cKvCI//6vO40tW+eEPqo59udNsymN4VkcBo\nP6NTMFEwHQYDVR0OBBYEFO1OslmwCBpEdyKyxi84Dnxqd9oYMB8GA1UdIwQYMBaA\nFO1OslmwCBpEdyKyxi84Dnxqd9oYMA8GA1UdEwEB/wQFMAMBAf8wBQYDK2VwA0EA\nMKoRAvCWy7zOBbuGh6T7eKSe8/bXaK+eUa+JXw8PJHtCqshMqX0WpgmPv7yf7uip\n+IInKzqxcg4gtpsBP3sKBA==\n-----END CERTIFICATE-----\n"
  dns_hook {
    command = ["/bin/true"]
    secrets = { TOKEN = "token" }
    wait    = "1m"
  }
}
