app "minio" {
  run {
    command = ["minio", "server", "--address", ":${port.s3}", "${state.dir}"]
    env     = { MINIO_ROOT_USER = "admin", MINIO_ROOT_PASSWORD = "change-me", MINIO_UPDATE = "off" }
  }
  port "s3" { static = 9000 }
  volume "data" {}
  check "http" { path = "/minio/health/ready" }
}
