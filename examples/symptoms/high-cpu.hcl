# A copy has used a whole core for five minutes.
reflex "high-cpu" {
  scope = "copy:web"
  when  = "app.cpu_cores > 0.9"
  for   = "5m"
  act   = [restart(), emit("high-cpu", "warning")]
}
