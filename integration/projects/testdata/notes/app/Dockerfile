ARG BASE
FROM $BASE
COPY index.php /app/
USER www-data
EXPOSE 8000
STOPSIGNAL SIGINT
CMD ["php", "-S", "0.0.0.0:8000", "/app/index.php"]
