app "etcd" {
  run {
    command = ["etcd", "--data-dir=${state.dir}", "--listen-client-urls=http://0.0.0.0:2379", "--advertise-client-urls=http://${host.addr}:2379"]
  }
  port "client" { static = 2379 }
  volume "data" {}
  check "http" { path = "/health" }
}
