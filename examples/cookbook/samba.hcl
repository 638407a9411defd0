app "samba" {
  run {
    artifact = "./samba"
    command  = ["sh", "-ec", "chown nobody /srv/share; exec smbd --foreground --no-process-group --debug-stdout --configfile=$PWD/smb.conf"]
    user     = "root"
    umask    = "0022"
  }
  port "smb" { static = 445 }
  volume "share" { path = "/srv/share" }
  check "tcp" {}
}
