services:
  db:
    image: mariadb:10.11
    restart: unless-stopped
    environment:
      MARIADB_DATABASE: wordpress
      MARIADB_USER: wordpress
      MARIADB_PASSWORD: ${DB_PASSWORD}
    volumes:
      - data:/var/lib/mysql
      - ./small.cnf:/etc/mysql/conf.d/small.cnf:ro
    healthcheck:
      test: mariadb -h 127.0.0.1 -u wordpress -p"$$MARIADB_PASSWORD" -e 'select 1'
      interval: 2s
      timeout: 20s
      retries: 150
  wordpress:
    image: wordpress:6
    restart: unless-stopped
    depends_on:
      db:
        condition: service_healthy
    environment:
      WORDPRESS_DB_HOST: db:3306
      WORDPRESS_DB_NAME: wordpress
      WORDPRESS_DB_USER: wordpress
      WORDPRESS_DB_PASSWORD: ${DB_PASSWORD}
    ports:
      - 8081:80
    volumes:
      - html:/var/www/html
      - ./mu-plugins:/var/www/html/wp-content/mu-plugins:ro

volumes:
  data:
  html:
