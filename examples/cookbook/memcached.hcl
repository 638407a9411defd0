app "memcached" {
  run {
    command    = ["memcached", "-p", "${port.cache}", "-m", "64", "-c", "4000"]
    open_files = 4096
  }
  port "cache" { service = 11211 }
  check "tcp" {}
}
