# A copy has exited five times within ten minutes, and still does. Stop restarting it, and call a person.
# ganglion start web starts it again.
reflex "crash-loop" {
  scope = "copy:web"
  when  = "exit.count_10m >= 5 && exit.count_1m > 0"
  clear = "app.ready && exit.count_1m == 0"
  act   = [emit("crash-loop", "critical"), stop()]
}
