# A copy fails a fifth of the requests that the ingress sends to it.
reflex "failed-requests" {
  scope = "copy:web"
  when  = "requests.failed_1m >= 10 && requests.failed_ratio > 0.2"
  act   = [restart(), emit("failed-requests", "critical")]
}
