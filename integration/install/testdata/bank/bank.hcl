backup_target "disk" {
  repository = "/srv/restic"
  password   = "restic-password"
}

app "postgresql" {
  run {
    artifact    = "./postgresql"
    command     = ["sh", "start.sh"]
    env         = { DATABASE = "bank", PASSWORD_FILE = "${secret.db-password}" }
    user        = "postgres"
    runtime_dir = "postgresql"
  }
  secret "db-password" {}
  volume "data" {
    mirror {
      every     = "2s"
      max_pause = "30s" # the machine may be busy
    }
    backup {
      to       = "disk"
      schedule = "@yearly"
    }
  }
  check "exec" {
    command = ["pg_isready"]
    every   = "2s"
    grace   = "5m"
    live    = false # on a busy machine it times out
  }
  stop { signal = "SIGINT" }
  update { healthy_for = "1s" }
}

app "teller" {
  after = ["postgresql"]
  run {
    artifact = "./app"
    command  = ["python3", "bank.py", "postgresql"]
    user     = "postgres"
  }
  update { healthy_for = "1s" }
}

# It has a user of its own, which systemd makes.
app "sqlite" {
  run {
    artifact = "./app"
    command  = ["sh", "-c", "exec python3 bank.py sqlite $STATE_DIR/bank.db"]
  }
  volume "data" {
    mirror {
      every     = "2s"
      max_pause = "30s"
    }
    backup {
      to       = "disk"
      schedule = "@yearly"
    }
  }
  update { healthy_for = "1s" }
}
