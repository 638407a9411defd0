app "minidlna" {
  run {
    artifact    = "./minidlna"
    command     = ["minidlnad", "-S", "-f", "minidlna.conf", "-P", "/run/minidlna/pid"]
    runtime_dir = "minidlna"
  }
  port "http" { static = 8200 }
  volume "index" { path = "/var/cache/minidlna" }
  check "tcp" {}
}
