app "redis" {
  run {
    command    = ["redis-server", "--port", "${port.redis}", "--dir", "${state.dir}", "--appendonly", "yes", "--requirepass", "change-me"]
    open_files = 10240
  }
  port "redis" { static = 6379 }
  volume "data" {}
  check "tcp" {}
}
