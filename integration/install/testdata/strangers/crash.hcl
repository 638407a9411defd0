app "crash" {
  place { hosts = ["h1"] }
  run {
    command = ["sh", "-c", "echo cannot log in with $LOGIN >&2; exit 1"]
    env     = { LOGIN = "marked-last-line" }
  }
}
