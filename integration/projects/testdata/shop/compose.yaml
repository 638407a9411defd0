services:
  web:
    image: nginx:1.22
    restart: unless-stopped
    depends_on: [php]
    ports:
      - 8082:80
    volumes:
      - ./nginx.conf:/etc/nginx/nginx.conf:ro
      - files:/var/www/files:ro
  php:
    image: php:8.2
    restart: unless-stopped
    depends_on: [db]
    secrets: [password]
    volumes:
      - ./src:/app:ro
      - files:/var/www/files
  db:
    image: postgres:15
    restart: unless-stopped
    environment:
      POSTGRES_PASSWORD_FILE: /run/secrets/password
    secrets: [password]
    volumes:
      - data:/var/lib/postgresql/data
      - ./schema.sql:/docker-entrypoint-initdb.d/schema.sql:ro

secrets:
  password:
    file: ./password.txt

volumes:
  data:
  files:
