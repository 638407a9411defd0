# Ships the output of all copies to a syslog receiver, with secrets masked. Each host needs the package rsyslog.
#   ganglion apply examples/ship-logs/ship-logs.hcl --var receiver=logs.example.com
variable "receiver" { default = "localhost" }
variable "port" { default = "514" }

app "ship-logs" {
  per_host = true
  run {
    command = ["/usr/sbin/rsyslogd", "-n", "-iNONE", "-f", "${files.dir}/rsyslog.conf"]
    user    = "root" # to read the journal
  }
  file "rsyslog.conf" {
    content = <<-END
      global(workDirectory="${state.dir}" maxMessageSize="64k" parser.escapeControlCharactersOnReceive="off")

      # The state file has the position in the journal.
      module(load="imjournal" stateFile="position" persistStateInterval="100" ratelimit.interval="0")

      # RFC 5424. Its fields HOSTNAME, APP-NAME, PROCID and MSGID are the host, the app, the copy and the stream.
      template(name="line" type="string"
        string="<14>1 %timereported:::date-rfc3339% ${host.name} %$!GANGLION_APP:1:48% %$!GANGLION_COPY% %$!GANGLION_STREAM% - %$!MESSAGE%\n")

      # Any user can write these fields to the journal, so take only the entries of root.
      # Leave out this app, whose errors about the receiver would fill its own queue.
      if $!_UID == "0" and $!GANGLION_APP != "" and $!GANGLION_APP != `echo $GANGLION_APP` then {
        action(type="omfwd" protocol="tcp" target="${var.receiver}" port="${var.port}" template="line"
          action.resumeRetryCount="-1" action.resumeInterval="1" action.resumeIntervalMax="10"
          queue.type="LinkedList" queue.filename="queue" queue.maxDiskSpace="1g" queue.saveOnShutdown="on"
          queue.timeoutActionCompletion="50")
      }
    END
  }
}
