app "postfix" {
  run {
    command = ["sh", "-ec", "postfix check; exec /usr/lib/postfix/sbin/master -d"]
    user    = "root"
    umask   = "0022"
  }
  port "smtp" { static = 25 }
  check "tcp" {}
}
