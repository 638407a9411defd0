# A configuration file has changed: let the app read it again.
sense "web-config" {
  files = ["/etc/web/web.conf"]
}

reflex "changed-file" {
  scope = "sense:web-config"
  when  = "sense.count > 0"
  act   = [signal("web", "SIGHUP")]
}
