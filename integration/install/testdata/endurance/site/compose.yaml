x-ganglion:
  update: {healthy_for: 1s}
services:
  front:
    image: site:latest
    ports: ["9090:9090"]
    volumes: ["./page.txt:/page.txt:ro"]
    depends_on: [back]
  back:
    image: site:latest
    volumes: ["hits:/data"]
volumes:
  hits:
