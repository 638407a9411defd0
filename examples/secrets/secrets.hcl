# Before the first apply:
#   ganglion secret generate db-password
#   ganglion secret set tls-key < key.pem
app "shop" {
  count = 3
  secret "db-password" { env = "PGPASSWORD" } # a new value restarts the copies one by one
  secret "tls-key" { on_change = "signal" }   # a new value replaces the file, and sends SIGHUP
  run {
    command = ["/opt/shop/bin/shop", "--key", "${secret.tls-key}"]
  }
}
