app "node-exporter" {
  per_host = true
  run {
    command = ["prometheus-node-exporter", "--web.listen-address=:${port.http}"]
  }
  port "http" { scrape = "/metrics" }
  check "http" {}
}
