app "unbound" {
  run {
    artifact = "./unbound"
    command  = ["unbound", "-d", "-p", "-c", "unbound.conf"]
  }
  port "dns" {
    static   = 53
    protocol = "tcp+udp"
  }
  check "tcp" {}
}
