# The apps that release 0.2 makes of shop.yaml.

app "db" {
  run {
    image = "postgres:17"
    args  = ["-c", "max_connections=200"]
    env = {
      TZ = "Europe/Berlin"
    }
    user = "999:999"
  }
  port "port-5432" {
    static = 5432
  }
  volume "db-data" {
    path = "/var/lib/postgresql/data"
  }
  check "exec" {
    command  = ["/bin/sh", "-c", "pg_isready -U $${POSTGRES_USER}"]
    every    = "10s"
    timeout  = "30s"
    failures = 5
    live     = false
  }
  stop {
    signal = "SIGINT"
    grace  = "1m30s"
  }
}

app "cache" {
  run {
    image = "redis:7"
  }
  port "port-6379" {
    static = 6379
  }
}

app "migrate" {
  once  = true
  after = ["db"]
  run {
    image   = "shop-migrate"
    command = ["/opt/shop/migrate"]
    args    = ["up", "--db=postgres://shop@${app.db.port-5432}/shop"]
  }
}

app "shop-web" {
  count         = 3
  after         = ["migrate"]
  after_timeout = "5m"
  run {
    image   = "shop-shop_web"
    command = ["./shop", "--greeting", "good day"]
    env = {
      API_TOKEN = "hunter2"
      DB_PASSWORD = "hunter2"
      CACHE   = "redis://${app.cache.port-6379}/0"
      DB_HOST = "${app.db.port-5432.host}"
      DB_PORT = "${app.db.port-5432.port}"
      MODE    = "prod"
      TZ      = "Europe/Berlin"
    }
    dir          = "/opt/shop"
    capabilities = ["NET_ADMIN"]
  }
  port "metrics" {
    static = 9100
  }
  port "port-3000" {
    static = 3000
  }
  resources {
    cpu    = 0.5
    memory = "512MiB"
  }
  place {
    require = ["zone != 'c'"]
    spread  = "zone"
  }
  update {
    parallel    = 2
    healthy_for = "20s"
    deadline    = "7m"
    on_failure  = "hold"
  }
}
