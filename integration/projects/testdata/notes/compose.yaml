services:
  app:
    build:
      context: ./app
      args:
        BASE: ${BASE}
    restart: unless-stopped
    depends_on: [db]
    environment:
      DATABASE_URL: postgresql://postgres:${DB_PASSWORD}@db/postgres
    ports:
      - 8083:8000
  db:
    image: postgres:15
    restart: unless-stopped
    environment:
      POSTGRES_PASSWORD: ${DB_PASSWORD}
    volumes:
      - data:/var/lib/postgresql/data

volumes:
  data:
