#!/bin/bash
set -eu
[[ $1 == mariadbd ]] || exec "$@"
if ((EUID == 0)); then
	chown -R mysql:mysql /var/lib/mysql
	exec gosu mysql "$0" "$@"
fi
if [[ ! -e /var/lib/mysql/initialized ]]; then
	find /var/lib/mysql -mindepth 1 -delete
	mariadb-install-db --skip-test-db --skip-name-resolve >/dev/null
	mariadbd --bootstrap <<-SQL
		flush privileges;
		create database $MARIADB_DATABASE;
		grant all on $MARIADB_DATABASE.* to $MARIADB_USER@'%' identified by '$MARIADB_PASSWORD';
	SQL
	touch /var/lib/mysql/initialized
fi
exec "$@"
