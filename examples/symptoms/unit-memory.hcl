# A unit has grown beyond 2 GiB.
reflex "unit-memory" {
  scope        = "unit:nginx.service"
  when         = "unit.mem_bytes > 2GiB"
  act          = [restart(), emit("unit-memory", "critical")]
  local_repair = true
}
