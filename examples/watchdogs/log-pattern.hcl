# As in monit: restart a service when its log file gets a line with an error.
sense "oom-line" {
  files = ["/var/log/search.log"]
  match = "OutOfMemoryError"
}

reflex "log-pattern" {
  scope        = "unit:search.service"
  when         = "sense.oom-line.count > 0"
  act          = [restart()]
  local_repair = true
}
