worker_processes 2
listen ENV["PORT_HTTP"].to_i, backlog: 4
