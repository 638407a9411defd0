app "php-fpm" {
  run {
    artifact    = "./php-fpm"
    command     = ["php-fpm8.2", "--force-stderr", "--fpm-config", "php-fpm.conf"]
    user        = "www-data"
    runtime_dir = "php"
  }
  check "exec" { command = ["test", "-S", "/run/php/fpm.sock"] }
  stop { signal = "SIGQUIT" }
}
