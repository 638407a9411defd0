# As stop_exit_codes of pm2: a copy that exits with 78, a mistake in its configuration, stays down.
reflex "stay-down" {
  scope = "copy:bot"
  when  = "exit.code == 78"
  act   = [stop()]
}
