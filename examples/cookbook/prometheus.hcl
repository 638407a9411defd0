app "prometheus" {
  run {
    artifact = "./prometheus"
    command  = ["prometheus", "--config.file=prometheus.yml", "--storage.tsdb.path=${state.dir}"]
  }
  port "http" { static = 9090 }
  volume "data" {}
  check "http" { path = "/-/ready" }
}
