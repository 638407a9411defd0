# Converted from a Compose project. The comments above an app say what is left to do.
# Keep this file in the project's directory, and apply it with --set shop.
# these keys have no effect: deploy.update_config.delay, node.role
# before apply, set these secrets with ganglion secret set NAME: shop-api-token, shop-db-password

app "shop-db" {
  service = "db"
  run {
    image = "postgres:17"
    args  = ["-c", "max_connections=200"]
    env = {
      TZ = "Europe/Berlin"
    }
    user    = "999:999"
    network = "own"
  }
  port "port-5432" {
    static = 5432
  }
  file "/docker-entrypoint-initdb.d/init.sql" {
    source = "./init.sql"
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

app "shop-cache" {
  service = "cache"
  run {
    image   = "redis:7"
    network = "own"
  }
  restart {
    on = "failure"
  }
}

app "shop-migrate" {
  service = "migrate"
  once    = true
  after   = ["shop-db"]
  run {
    image   = "shop-migrate"
    command = ["/opt/shop/migrate"]
    args    = ["up", "--db=postgres://shop@db/shop"]
    network = "own"
    build {
      context = "."
    }
  }
}

app "shop-shop-web" {
  service       = "Shop_Web"
  count         = 3
  after         = ["shop-migrate"]
  after_timeout = "5m"
  run {
    image   = "shop-shop_web"
    command = ["./shop", "--greeting", "good day"]
    env = {
      API_TOKEN   = "${secret.shop-api-token.value}"
      CACHE       = "redis://cache:6379/0"
      DB_HOST     = "db"
      DB_PASSWORD = "${secret.shop-db-password.value}"
      DB_PORT     = "5432"
      MODE        = "prod"
      TZ          = "Europe/Berlin"
    }
    dir          = "/opt/shop"
    capabilities = ["NET_ADMIN"]
    network      = "own"
    build {
      context = "."
    }
  }
  port "metrics" {
    static  = 9100
    publish = "9100"
  }
  port "port-3000" {
    static  = 3000
    publish = "127.0.0.1:8080"
  }
  secret "shop-api-token" {}
  secret "shop-db-password" {}
  resources {
    cpu_limit    = 0.5
    memory_limit = "512MiB"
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
