app "postgresql" {
  run {
    command     = ["sh", "-ec", "test -e $PGDATA/PG_VERSION || initdb -E UTF8 --auth-local=peer --auth-host=scram-sha-256; exec postgres -h '*'"]
    env         = { PATH = "/usr/lib/postgresql/15/bin:/usr/bin", PGDATA = "${state.dir}/data" }
    user        = "postgres"
    runtime_dir = "postgresql"
  }
  port "pg" { static = 5432 }
  volume "data" {}
  check "exec" {
    command = ["/usr/lib/postgresql/15/bin/pg_isready"]
    grace   = "1m"
  }
  stop { signal = "SIGINT" }
}
