# These declarations run beside the shop.

backup_target "offsite" {
  repository = "/mnt/backups"
  password   = "restic-password"
  mesh {}
}

# Its output reaches the limit of a stream within 20 minutes.
app "chatty" {
  per_host = true
  run { command = ["python3", "-uc", "import time\nwhile True: print(('chat'.ljust(999) + '\\n') * 30, end=''); time.sleep(1)"] }
  update { healthy_for = "1s" }
  reflex "killed" {
    when  = "exit.signal == 'SIGKILL'"
    act   = [run("/bin/true")]
    limit = "20/10m"
  }
}

app "tick" {
  schedule = "@every 30s"
  run { command = ["getent", "hosts", "db.main.internal"] }
}

app "single" {
  singleton = true
  run { command = ["sleep", "infinity"] }
  secret "db-password" {}
  file "login" { content = "shop:${secret.db-password.value}" }
  update { healthy_for = "1s" }
}

sense "answer" {
  command = ["/bin/echo", "42"]
}

reflex "wrong-answer" {
  scope = "sense:answer"
  when  = "sense.value < 42.0"
  act   = [emit("wrong-answer", "warning")]
}
