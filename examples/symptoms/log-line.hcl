# A copy logs an error from which it does not recover.
reflex "log-line" {
  scope  = "copy:web"
  output = "too many open files|connection pool exhausted"
  when   = "output.matches_1m >= 3"
  act    = [restart(), emit("log-line", "critical")]
}
