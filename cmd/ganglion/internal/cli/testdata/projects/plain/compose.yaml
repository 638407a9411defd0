name: shop
services:
  db:
    image: site
    restart: always
    environment: {DB_PASSWORD: "${DB_PASSWORD}"}
    ports: ["8081:9090"]
    volumes: ["db:/data", "./pg:/var/lib/pg", "/srv/dumps:/dumps"]
  Web_1:
    image: site
    restart: always
    command: ["3600"]
    read_only: true
    environment: {DB: "db:9090"}
    depends_on: [db]
volumes: {db: {}}
