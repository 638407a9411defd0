variable "licence" {}

app "site" {
  place { hosts = ["h1"] }
  run {
    artifact = "./site"
    command  = ["sh", "-c", "echo the password is $PASSWORD; exec python3 serve.py ${port.http} ${port.echo}"]
    env      = { LICENCE = var.licence }
  }
  secret "password" { env = "PASSWORD" }
  file "source.conf" { source = "./source.conf" }
  file "content.conf" { content = "licence ${var.licence}\n" }
  port "http" {}
  port "echo" { protocol = "udp" }
  check "http" { port = "http" }
  route "www.example.com" {
    port = "http"
    tls  = "off"
  }
  route "grafana.main.internal" { port = "http" }
  reflex "report" {
    when = "app.ready"
    act  = [webhook("http://127.0.0.1:8099/hooks/marked-webhook")]
  }
  update { healthy_for = "200ms" }
}

app "admin" {
  place { hosts = ["h2"] }
  run {
    artifact = "./site"
    command  = ["python3", "serve.py", "${port.http}"]
  }
  port "http" {}
  check "http" {}
  route "admin.example.com" {
    tls     = "off"
    clients = ["192.168.7.0/24"]
  }
  update { healthy_for = "200ms" }
}

# Its image has EXPOSE 9090.
app "gallery" {
  place { hosts = ["h2"] }
  run { image = "../gallery.tar" }
  update { healthy_for = "200ms" }
}

# It never runs during the test. Only plan and apply could show its argument.
app "yearly" {
  schedule = "0 0 29 2 *"
  place { hosts = ["h1"] }
  run { command = ["true", "--licence=${var.licence}"] }
}

app "vault" {
  per_host = true
  secret "password" {}
  run { command = ["sleep", "86400"] }
  update { healthy_for = "200ms" }
}

app "store" {
  per_host = true
  volume "data" {}
  run { command = ["sh", "-c", "printf marked-%s volume >$STATE_DIR/rows; exec sleep 86400"] }
  update { healthy_for = "200ms" }
}

app "edge" {
  place { hosts = ["worker"] }
  secret "edge" {}
  run { command = ["sleep", "86400"] }
  update { healthy_for = "200ms" }
}
