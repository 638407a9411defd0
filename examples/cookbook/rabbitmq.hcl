app "rabbitmq" {
  run {
    command    = ["/usr/lib/rabbitmq/bin/rabbitmq-server"]
    env        = { RABBITMQ_NODENAME = "rabbit@localhost", RABBITMQ_MNESIA_BASE = "${state.dir}", RABBITMQ_LOG_BASE = "${state.dir}", RABBITMQ_LOGS = "-" }
    open_files = 16384
  }
  port "amqp" { static = 5672 }
  volume "data" {}
  check "tcp" { grace = "2m" }
}
