# As in Salt: start each of many services again, once it has been down for ten seconds.
reflex "keep-up" {
  scope        = "unit:site-*.service"
  when         = "unit.state == 'inactive' || unit.state == 'failed'"
  for          = "10s"
  act          = [restart()]
  local_repair = true
}
