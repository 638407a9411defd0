# As in monit: restart a service that is down or fails its check. After three restarts, leave it to a person.
sense "shop" {
  command = ["/usr/local/bin/check-shop"]
  every   = "30s"
  unit    = "shop.service"
}

reflex "shop" {
  scope        = "unit:shop.service"
  when         = "unit.state == 'failed' || !sense.shop.ok"
  act          = [restart()]
  tries        = -1
  cooldown     = "30s"
  local_repair = true
}

reflex "shop-timeout" {
  scope        = "unit:shop.service"
  when         = "unit.restarts_10m >= 3"
  clear        = "false" # until: ganglion reflex reset shop-timeout
  act          = [mute(), emit("shop", "critical")]
  local_repair = true
}
