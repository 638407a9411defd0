#!/bin/bash
set -eu
[[ $1 == mariadbd ]] || exec "$@"
data=/var/lib/mysql

if ((EUID == 0)); then
	# /run/mysqld is not made here: the runtime must not hide the image's /run.
	chown -R mysql:mysql $data /run/mysqld
	exec gosu mysql "$0" "$@"
fi

if [[ ! -e $data/initialized ]]; then
	password=${MARIADB_PASSWORD:?the first start needs a password}
	find $data -mindepth 1 -delete # what an interrupted first start left
	mariadb-install-db --skip-test-db --skip-name-resolve >/dev/null
	mariadbd --bootstrap <<-SQL
		flush privileges;
		create database app;
		create table app.kept (n int);
		grant all on app.* to app@'%' identified by '$password';
	SQL
	touch $data/initialized
fi
exec "$@" --report-host="$(image-label)"
