# A network share is gone or hangs: mount it again. Create the file .alive on the share first.
sense "share" {
  command = ["/usr/bin/stat", "/mnt/share/.alive"]
  timeout = "5s"
}

reflex "dead-mount" {
  scope        = "sense:share"
  when         = "!sense.ok"
  for          = "15s"
  act          = [restart("unit:mnt-share.mount"), emit("dead-mount", "critical")]
  local_repair = true
}
