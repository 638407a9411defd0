# The apps that release 0.2 makes of photos.yaml.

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
