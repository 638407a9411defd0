app "gitea" {
  run {
    command = ["gitea", "web", "--work-path", "${state.dir}", "--port", "${port.http}"]
  }
  port "http" { static = 3000 }
  volume "data" {}
  check "http" { grace = "1m" }
}
