app "program" {
  place { hosts = ["h1"] }
  run { command = ["sleep", "86400"] }
  update { healthy_for = "200ms" }
}

app "container" {
  place { hosts = ["h1"] }
  run {
    image   = "nginx:1"
    network = "own"
  }
  file "/var/lib/notice" { content = "marked-notice\n" }
  update { healthy_for = "200ms" }
}
