# First: ganglion secret generate postgresql-password
app "postgresql" {
  run {
    artifact    = "./postgresql"
    command     = ["sh", "start.sh"]
    env         = { DATABASE = "app", PASSWORD_FILE = "${secret.postgresql-password}" }
    user        = "postgres"
    runtime_dir = "postgresql"
  }
  secret "postgresql-password" {}
  port "pg" { static = 5432 }
  volume "data" {}
  check "exec" {
    command = ["pg_isready"]
    grace   = "10m" # after a crash it replays its log, and a restart would begin that again
  }
  update { deadline = "15m" }
  stop { signal = "SIGINT" }
}
