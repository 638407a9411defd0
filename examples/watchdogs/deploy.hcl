# As a path unit of systemd: run a script after each change of a file.
sense "manifest" {
  files = ["/srv/site/main.yml"]
}

reflex "deploy" {
  when         = "sense.manifest.count > 0"
  act          = [run("/usr/local/bin/deploy", { user = "root" })]
  local_repair = true
}
