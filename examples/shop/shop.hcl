# A shop with a database, a migration, a web app and a proxy. See README.md.

app "db" {
  run {
    artifact    = "../cookbook/postgresql"
    command     = ["sh", "start.sh"]
    env         = { DATABASE = "shop", PASSWORD_FILE = "${secret.db-password}" }
    user        = "postgres"
    runtime_dir = "postgresql"
  }
  secret "db-password" {}
  port "pg" { static = 5432 }
  volume "data" {
    mirror { every = "5s" }
  }
  check "exec" {
    command = ["pg_isready"]
    every   = "2s"
    grace   = "5m"
  }
  stop { signal = "SIGINT" }
  update { healthy_for = "2s" }
}

app "migrate" {
  once  = true
  after = ["db"]
  run {
    artifact = "./app"
    command  = ["python3", "shop.py", "migrate"]
    env      = { DATABASE_URL = "postgres://shop@${app.db.pg}/shop" }
  }
  secret "db-password" { env = "PGPASSWORD" }
  restart { limit = 0 }
}

app "web" {
  count = 3
  after = ["db", "migrate"]
  run {
    artifact = "./app"
    command  = ["python3", "shop.py", "serve"]
    env      = { DATABASE_URL = "postgres://shop@${app.db.pg}/shop" }
  }
  secret "db-password" { env = "PGPASSWORD" }
  port "http" {}
  check "http" {
    path  = "/health"
    every = "1s"
    live  = false # a restart does not bring the database back
  }
  update { healthy_for = "2s" }
}

app "nginx" {
  per_host = true
  after    = ["web"]
  run {
    artifact    = "./nginx"
    command     = ["nginx", "-p", ".", "-c", "nginx.conf", "-e", "stderr"]
    runtime_dir = "nginx"
  }
  port "http" { static = 80 }
  check "tcp" {}
  stop { signal = "SIGQUIT" }
  update { healthy_for = "2s" }
}
