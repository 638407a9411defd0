app "node" {
  count = 2
  run {
    artifact = "./node"
    command  = ["node", "server.js"]
  }
  port "http" {}
  check "http" {}
}
