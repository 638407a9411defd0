host "*" {
  allow_run        = true
  http             = "0.0.0.0:7980"
  nats_stream      = true
  nats_stream_size = "1MiB"
}
