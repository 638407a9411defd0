date | tee "$STATE_DIR/started"
exec python3 -m http.server "$PORT_HTTP"
