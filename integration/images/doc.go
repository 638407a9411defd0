// Package images gives tests nine container images of real daemons, and a private registry.
//
//	archive := images.Archive(t, "redis")   // skips t by name where it cannot
//	registry := images.StartRegistry(t, images.RegistryOptions{})
//	ref := registry.Push(t, archive, "team/redis:7")
//	answer, err := images.Ask("redis", conn)
//
// Each image has a habit of well-known images that a runtime must cope with:
//
//	name         port  uid    volume                    habit
//	postgres     5432  999    /var/lib/postgresql/data  gosu; /dev/fd; a layer writes through /var/run; stops by SIGINT
//	nginx        80    33                               logs are links to /dev/stdout; edits its own files; stops by SIGQUIT
//	redis        6379  999    /data                     gosu; WORKDIR is the volume; HEALTHCHECK
//	static       9090  65534  /data                     one file: no shell, no /etc/passwd, no /tmp
//	s6           80    33                               its init runs only as process 1
//	mariadb      3306  999    /var/lib/mysql            gosu; needs the image's own /run/mysqld
//	node         3000  1000                             USER by name; no signal handler
//	python       8000  999    /app/instance             tini leaves children; setuid; a file capability; a pty; a semaphore
//	supervisord  80    33                               runs nginx, redis and cron
//
// The uid is that of the process that answers. The HTTP servers listen on $PORT if it is set.
// In the three images with nginx, a whiteout removes /etc/nginx/sites-available, and an opaque
// directory hides /usr/share/nginx/html/index.html.
//
// An image has three layers: a shared base, the files of its Debian packages, and its
// configuration. No maintainer script runs, so an image takes seconds to build. That needs
// Debian 12 and its package sources. Images are built once a machine, below $GANGLION_TEST_CACHE
// or /var/cache/ganglion-test.
//
// The package writes archives and speaks the registry's protocol itself, so that it shares no
// mistake with the library that ganglion reads images with.
package images
