name: shop
services:
  web:
    image: nginx:1
    restart: always
    ports: ["8080:80"]
    volumes: ["./nginx.conf:/etc/nginx/nginx.conf:ro"]
    environment:
      DB_PASSWORD: ${DB_PASSWORD}
      STRIPE_SK: ${STRIPE_SK}
      ADMIN_PASSWORD: marked-compose-password
    command: [sh, -c, 'echo the password is $$DB_PASSWORD; exec nginx -g "daemon off;"']
    x-ganglion:
      place: {hosts: [h1]}
      update: {healthy_for: 200ms}
  report:
    image: nginx:1
    command: ["true", "--account=${STRIPE_SK}"]
    x-ganglion:
      schedule: "0 0 29 2 *"
      place: {hosts: [h1]}
