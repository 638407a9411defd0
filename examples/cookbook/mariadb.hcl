app "mariadb" {
  run {
    command     = ["sh", "-ec", "test -d $STATE_DIR/mysql || mariadb-install-db --no-defaults --datadir=$STATE_DIR --skip-test-db; exec mariadbd --no-defaults --datadir=$STATE_DIR"]
    user        = "mysql"
    open_files  = 16384
    runtime_dir = "mysqld"
  }
  port "mysql" { static = 3306 }
  volume "data" {}
  check "exec" {
    command = ["mariadb-admin", "ping"]
    grace   = "1m"
  }
  stop { grace = "1m" }
}
