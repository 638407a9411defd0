app "mosquitto" {
  run {
    artifact = "./mosquitto"
    command  = ["mosquitto", "-c", "mosquitto.conf"]
  }
  port "mqtt" { static = 1883 }
  volume "data" { path = "/var/lib/mosquitto" }
  check "tcp" {}
}
