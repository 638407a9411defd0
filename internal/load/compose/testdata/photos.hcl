# Converted from a Compose project. The comments above an app say what is left to do.
# Keep this file in the project's directory, and apply it with --set photos.
# before apply, set these secrets with ganglion secret set NAME: photos-db-password

# compose.yaml:24: the file "./site.conf" does not exist
app "photos-proxy" {
  service = "proxy"
  after   = ["photos-web"]
  run {
    image        = "caddy:2"
    args         = ["caddy", "reverse-proxy", "--from", ":80", "--to", "web:3000"]
    capabilities = ["NET_ADMIN"]
    network      = "own"
  }
  port "port-443" {
    static   = 443
    publish  = "443"
    protocol = "tcp+udp"
  }
  port "port-80" {
    static  = 80
    publish = "80"
  }
  volume "certs" {
    path = "/data"
  }
}

app "photos-web" {
  service       = "web"
  after         = ["photos-migrate", "photos-redis"]
  after_timeout = "5m"
  run {
    image = "registry.example.org/photos/server:2.4"
    env = {
      DATABASE_URL = "postgres://photos:${secret.photos-db-password.value}@db/photos"
      REDIS_HOST   = "redis"
      REDIS_PORT   = "6379"
      SEARCH_URL   = "http://search:7700"
      TZ           = "Europe/Berlin"
    }
    user    = "1000:1000"
    network = "own"
  }
  port "port-3000" {
    static = 3000
  }
  mount "/etc/localtime" {
    host      = "/etc/localtime"
    read_only = true
    optional  = true
  }
  volume "media" {
    path   = "/srv/media"
    shared = true
  }
  secret "photos-db-password" {}
  check "exec" {
    command = ["curl", "-f", "http://web:3000/health"]
    every   = "10s"
    timeout = "30s"
    grace   = "30s"
    live    = false
  }
  update {
    deadline = "7m"
  }
}

app "photos-worker" {
  service       = "worker"
  after         = ["photos-migrate"]
  after_timeout = "5m"
  run {
    image = "registry.example.org/photos/server:2.4"
    args  = ["worker", "--queue", "thumbnails"]
    env = {
      DATABASE_URL = "postgres://photos:${secret.photos-db-password.value}@db/photos"
      REDIS_HOST   = "redis"
      REDIS_PORT   = "6379"
      SEARCH_URL   = "http://search:7700"
      TZ           = "Europe/Berlin"
    }
    user    = "1000:1000"
    devices = ["/dev/dri/renderD128"]
    network = "own"
  }
  volume "media" {
    path = "/srv/media"
    from = "photos-web"
  }
  secret "photos-db-password" {}
  check "process" {}
  update {
    deadline = "7m"
  }
  stop {
    signal = "SIGQUIT"
    grace  = "1m"
  }
}

app "photos-migrate" {
  service       = "migrate"
  once          = true
  after         = ["photos-db"]
  after_timeout = "5m"
  run {
    image   = "registry.example.org/photos/server:2.4"
    command = ["/app/bin/migrate"]
    args    = ["up"]
    env = {
      DATABASE_URL = "postgres://photos:${secret.photos-db-password.value}@db/photos"
      REDIS_HOST   = "redis"
      REDIS_PORT   = "6379"
      SEARCH_URL   = "http://search:7700"
      TZ           = "Europe/Berlin"
    }
    user    = "1000:1000"
    dir     = "/app"
    network = "own"
  }
  secret "photos-db-password" {}
  restart {
    limit = 0
  }
  update {
    deadline = "7m"
  }
}

app "photos-db" {
  service = "db"
  run {
    image = "postgres:17"
    env = {
      POSTGRES_PASSWORD = "${secret.photos-db-password.value}"
      POSTGRES_USER     = "photos"
    }
    network  = "own"
    shm_size = "128MiB"
  }
  volume "postgres" {
    path = "/var/lib/postgresql/data"
  }
  secret "photos-db-password" {}
  check "exec" {
    command = ["/bin/sh", "-c", "pg_isready -U $POSTGRES_USER"]
    timeout = "30s"
    live    = false
  }
}

app "photos-redis" {
  service = "redis"
  run {
    image   = "redis:7-alpine"
    args    = ["--appendonly", "yes"]
    network = "own"
  }
  volume "redis" {
    path = "/data"
  }
}

app "photos-search" {
  service = "search"
  run {
    image      = "registry.example.org/photos/search:1.11"
    open_files = 65536
    network    = "own"
  }
  volume "index" {
    path = "/var/lib/search"
  }
  restart {
    on = "failure"
  }
}

# compose.yaml:95: "/var/run/docker.sock" needs Docker: no Docker engine runs the copies, so the
#   program would not find them there
app "photos-backup" {
  service = "backup"
  after   = ["photos-db"]
  run {
    image = "photos-backup"
    args  = ["backup-loop", "--host", "db", "--every", "24h"]
    env = {
      PGPASSWORD = "${secret.photos-db-password.value}"
    }
    network = "own"
    build {
      context = "./backup"
    }
  }
  volume "backups" {
    path = "/backups"
  }
  secret "photos-db-password" {}
}
