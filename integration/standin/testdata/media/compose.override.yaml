services:
  player:
    ports: !override ["${PORT}:80"]
    working_dir: /music
