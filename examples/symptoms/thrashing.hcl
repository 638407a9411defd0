# A copy spends a fifth of its time waiting for memory.
reflex "thrashing" {
  scope = "copy:web"
  when  = "app.psi.memory.full_10s > 0.2"
  for   = "10s"
  act   = [restart(), emit("thrashing", "critical")]
}
