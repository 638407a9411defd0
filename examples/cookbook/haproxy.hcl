app "haproxy" {
  count = 2
  run {
    artifact   = "./haproxy"
    command    = ["haproxy", "-W", "-db", "-f", "haproxy.cfg"]
    env        = { BACKEND = "127.0.0.1:8080" }
    open_files = 16384
  }
  port "http" {}
  check "http" { path = "/healthz" }
  stop { signal = "SIGUSR1" }
}
