# Converted from a Compose file. The comments above an app say what is left to do.
# These differences hold for all apps:
# - An app without a port or a check gets those of its image.
# - A copy runs on any host of the mesh and uses its network, so others can reach all its ports.
# - A copy that exits is restarted, unless its app has once = true.
# - A volume begins with the files that the image has at its path, and belongs to one copy.
# - after waits until the other apps are ready, for at most after_timeout (1m).

# copies use the network of their hosts, so ports that the file does not publish are open there too.
#   Volumes do not get the data that Docker has
# line 9: values that look like secrets become part of the apps: whoever reads an app reads them,
#   and plan and apply may print them. To avoid that, convert the file with ganglion compose, and
#   use ganglion secret

# line 23: the bind mount of "./certs" becomes a volume that starts empty, or with the image's files
#   at "/data"; the files of the directory are not copied
# line 24: the bind mount of "./site.conf" is left out: it is a file. For data, mount its directory;
#   otherwise copy the files into an image of your own, or pass a file as a secret, at
#   ${secret.NAME}
app "proxy" {
  after = ["web"]
  run {
    image        = "caddy:2"
    args         = ["caddy", "reverse-proxy", "--from", ":80", "--to", "${app.web.port-3000}"]
    capabilities = ["NET_ADMIN"]
  }
  port "port-443" {
    static   = 443
    protocol = "tcp+udp"
  }
  port "port-80" {
    static = 80
  }
  volume "certs" {
    path = "/data"
  }
}

# line 31: volume "media" cannot be shared with app worker: each copy has its own, and does not see
#   the files of the other
# line 32: the bind mount of "/etc/localtime" is left out: set the variable TZ, such as
#   TZ=Europe/Berlin
app "web" {
  after         = ["migrate", "redis"]
  after_timeout = "5m"
  run {
    image = "registry.example.org/photos/server:2.4"
    env = {
      DATABASE_URL = "postgres://photos:hunter2@${app.db.port-5432}/photos"
      REDIS_HOST   = "${app.redis.port-6379.host}"
      REDIS_PORT   = "${app.redis.port-6379.port}"
      SEARCH_URL   = "http://${app.search.port-7700}"
      TZ           = "Europe/Berlin"
    }
    user = "1000:1000"
  }
  port "port-3000" {
    static = 3000
  }
  volume "media" {
    path = "/srv/media"
  }
  check "exec" {
    command = ["curl", "-f", "http://localhost:3000/health"]
    every   = "10s"
    timeout = "30s"
    grace   = "30s"
    live    = false
  }
  update {
    deadline = "7m"
  }
}

# line 41: expose = false keeps the image's ports free for app web. If this service listens too,
#   list its port in expose
# line 45: volume "media" cannot be shared with app web: each copy has its own, and does not see the
#   files of the other
app "worker" {
  after         = ["migrate"]
  after_timeout = "5m"
  run {
    image = "registry.example.org/photos/server:2.4"
    args  = ["worker", "--queue", "thumbnails"]
    env = {
      DATABASE_URL = "postgres://photos:hunter2@${app.db.port-5432}/photos"
      REDIS_HOST   = "${app.redis.port-6379.host}"
      REDIS_PORT   = "${app.redis.port-6379.port}"
      SEARCH_URL   = "http://${app.search.port-7700}"
      TZ           = "Europe/Berlin"
    }
    user    = "1000:1000"
    devices = ["/dev/dri/renderD128"]
    expose  = false
  }
  volume "media" {
    path = "/srv/media"
  }
  check "process" {}
  update {
    deadline = "7m"
  }
  stop {
    signal = "SIGQUIT"
    grace  = "1m"
  }
}

app "migrate" {
  once          = true
  after         = ["db"]
  after_timeout = "5m"
  run {
    image   = "registry.example.org/photos/server:2.4"
    command = ["/app/bin/migrate"]
    args    = ["up"]
    env = {
      DATABASE_URL = "postgres://photos:hunter2@${app.db.port-5432}/photos"
      REDIS_HOST   = "${app.redis.port-6379.host}"
      REDIS_PORT   = "${app.redis.port-6379.port}"
      SEARCH_URL   = "http://${app.search.port-7700}"
      TZ           = "Europe/Berlin"
    }
    user = "1000:1000"
    dir  = "/app"
  }
  restart {
    limit = 0
  }
  update {
    deadline = "7m"
  }
}

# line 64: shm_size is left out: ganglion has no equivalent
# line 69: the bind mount of "./data/postgres" becomes a volume that starts empty, or with the
#   image's files at "/var/lib/postgresql/data"; the files of the directory are not copied
app "db" {
  run {
    image = "postgres:17"
    env = {
      POSTGRES_PASSWORD = "hunter2"
      POSTGRES_USER     = "photos"
    }
  }
  port "port-5432" {
    static = 5432
  }
  volume "postgres" {
    path = "/var/lib/postgresql/data"
  }
  check "exec" {
    command = ["/bin/sh", "-c", "pg_isready -U $POSTGRES_USER"]
    timeout = "30s"
    live    = false
  }
}

app "redis" {
  run {
    image = "redis:7-alpine"
    args  = ["--appendonly", "yes"]
  }
  port "port-6379" {
    static = 6379
  }
  volume "redis" {
    path = "/data"
  }
}

# line 12: port 7700 is added as TCP, because app web connects to it
# line 82: restart "on-failure" is left out: a copy that exits is always restarted. For a program
#   that runs to its end, write deploy: {mode: replicated-job}
app "search" {
  run {
    image      = "registry.example.org/photos/search:1.11"
    open_files = 65536
  }
  port "port-7700" {
    static = 7700
  }
  volume "index" {
    path = "/var/lib/search"
  }
}

# line 88: ganglion builds no images. Before apply, run: docker compose build backup && docker save
#   photos-backup | ganglion image push photos-backup
# line 90: command names app db without a port: pass the port too, because it differs on a host
#   without nftables
# line 94: the bind mount of "./backups" becomes a volume that starts empty, or with the image's
#   files at "/backups"; the files of the directory are not copied
# line 95: the bind mount of "/var/run/docker.sock" is left out: no Docker engine runs the copies,
#   so the program would not find them there; configure it without Docker
app "backup" {
  after = ["db"]
  run {
    image = "photos-backup"
    args  = ["backup-loop", "--host", "${app.db.port-5432.host}", "--every", "24h"]
    env = {
      PGPASSWORD = "hunter2"
    }
  }
  volume "backups" {
    path = "/backups"
  }
}
