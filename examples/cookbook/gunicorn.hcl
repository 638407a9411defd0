app "gunicorn" {
  count = 2
  run {
    artifact = "./gunicorn"
    command  = ["gunicorn", "--bind", ":${port.http}", "--workers", "2", "--graceful-timeout", "8", "hello:app"]
  }
  port "http" {}
  check "http" {}
}
