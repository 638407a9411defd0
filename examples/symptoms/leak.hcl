# A copy has grown beyond 2 GiB. Copies restart one at a time, so no request fails.
reflex "leak" {
  scope = "copy:web"
  when  = "app.mem_bytes > 2GiB"
  for   = "10s"
  act   = [restart(), emit("leak", "critical")]
}
