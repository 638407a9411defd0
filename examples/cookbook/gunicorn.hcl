app "gunicorn" {
  count = 2
  run {
    artifact = "./gunicorn"
    command  = ["gunicorn", "--bind", ":${port.http}", "--workers", "2", "hello:app"]
  }
  port "http" {}
  check "http" {}
}
