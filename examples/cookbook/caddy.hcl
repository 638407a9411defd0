app "caddy" {
  count = 2
  run {
    artifact    = "./caddy"
    command     = ["caddy", "run"]
    runtime_dir = "caddy-${copy.n}"
  }
  port "http" {}
  check "http" {}
}
