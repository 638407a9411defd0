# A copy has exited five times within a minute. Stop restarting it, and call a person.
# ganglion start --local starts it again.
reflex "crash-loop" {
  scope = "copy:web"
  when  = "exit.count_1m >= 5"
  clear = "app.ready && exit.count_1m == 0"
  act   = [emit("crash-loop", "critical"), stop()]
}
