app "nginx" {
  run {
    artifact    = "./nginx"
    command     = ["nginx", "-p", ".", "-c", "nginx.conf", "-e", "stderr"]
    open_files  = 8192
    runtime_dir = "nginx"
  }
  port "http" { static = 80 }
  check "http" {}
  stop { signal = "SIGQUIT" }
}
