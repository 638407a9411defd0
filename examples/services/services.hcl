# Two apps that find each other: shop reaches cache at an address that never
# changes, and starts only after cache has been ready.
app "cache" {
  run {
    command = ["memcached", "--port", "${port.main}"]
  }
  port "main" {
    service = 11211
  }
  check "tcp" {}
}

app "shop" {
  count = 3
  after = ["cache"]
  run {
    command = ["/opt/shop/bin/shop", "--listen", ":${port.http}"]
    env     = { CACHE_ADDR = "${app.cache.main}" }
  }
  port "http" {}
  check "http" {}
}
