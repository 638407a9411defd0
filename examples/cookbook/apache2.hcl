app "apache2" {
  count = 2
  run {
    artifact    = "./apache2"
    command     = ["apache2", "-d", ".", "-f", "apache2.conf", "-DFOREGROUND"]
    runtime_dir = "apache2-${copy.n}"
  }
  port "http" {}
  check "http" {}
  stop { signal = "SIGWINCH" }
}
