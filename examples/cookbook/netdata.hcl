app "netdata" {
  per_host = true
  run {
    artifact = "./netdata"
    command  = ["sh", "-ec", "exec netdata -D -c $PWD/netdata.conf $(for dir in cache lib log; do echo -W set directories $dir $STATE_DIR; done)"]
    env      = { DO_NOT_TRACK = "1" }
  }
  port "http" { static = 19999 }
  check "http" { path = "/api/v1/info" }
}
