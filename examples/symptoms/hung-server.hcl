# A copy runs, but does not answer. Its check needs live = false, or the agent restarts it first.
reflex "hung-server" {
  scope = "copy:web"
  when  = "app.running && check.failures >= 3"
  act   = [restart(), emit("hung-server", "critical")]
}
