# The database has restarted, on any host. Restart the app that does not reconnect by itself.
sense "db-restarts" {
  events = ["app.db.*.restarted"]
}

reflex "dependants" {
  scope = "sense:db-restarts"
  when  = "sense.count > 0"
  act   = [restart("web")]
}
