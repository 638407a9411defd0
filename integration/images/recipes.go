//go:build linux

package images

import (
	"embed"
	"fmt"
	"slices"
	"strings"
	"time"
)

//go:embed files server/main.go
var sources embed.FS

// recipe says how to build an image. It holds no pointer, because its printed form names the
// image in the cache.
type recipe struct {
	packages []string // Debian's, on top of the base layer
	program  string   // or the Go source of /server, without a base layer
	entries  []entry  // the last layer
	run      runConfig
}

// runConfig is the part of an image's configuration that says how to run it.
type runConfig struct {
	User         string      `json:",omitempty"`
	Env          []string    `json:",omitempty"`
	Entrypoint   []string    `json:",omitempty"`
	Cmd          []string    `json:",omitempty"`
	WorkingDir   string      `json:",omitempty"`
	ExposedPorts set         `json:",omitempty"`
	Volumes      set         `json:",omitempty"`
	StopSignal   string      `json:",omitempty"`
	Healthcheck  healthcheck `json:",omitzero"`
}

type set map[string]struct{}

type healthcheck struct {
	Test              []string
	Interval, Timeout time.Duration
}

const (
	searchPath = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
	entrypoint = "usr/local/bin/docker-entrypoint.sh"

	// The users and groups of the base layer.
	passwd = "root:x:0:0::/root:/bin/bash\nwww-data:x:33:33::/var/www:/bin/false\nnobody:x:65534:65534::/nonexistent:/bin/false\n"
	group  = "root:x:0:\ntty:x:5:\nwww-data:x:33:\nnogroup:x:65534:\n"

	wwwUID     = 33
	serviceUID = 999
	nodeUID    = 1000

	// bindCapability is cap_net_bind_service=ep in version 2 of the kernel's encoding.
	bindCapability = "\x01\x00\x00\x02" + "\x00\x04\x00\x00" + "\x00\x00\x00\x00" + "\x00\x00\x00\x00" + "\x00\x00\x00\x00"
)

func recipes() map[string]recipe {
	return map[string]recipe{
		"postgres": postgres(), "nginx": nginx(), "redis": redis(), "static": static(), "s6": s6(),
		"mariadb": mariadb(), "node": node(), "python": python(), "supervisord": supervisord(),
	}
}

func source(name string) string {
	content, err := sources.ReadFile(name)
	if err != nil {
		panic(err)
	}
	return string(content)
}

// skeleton returns the entries of the base layer that Debian's installer and maintainer scripts make.
func skeleton() []entry {
	return []entry{
		link("bin", "usr/bin"), link("sbin", "usr/sbin"), link("lib", "usr/lib"), link("lib64", "usr/lib64"),
		directory("dev", 0o755, 0), directory("proc", 0o755, 0), directory("sys", 0o755, 0),
		directory("root", 0o700, 0), directory("tmp", 0o1777, 0), directory("var/tmp", 0o1777, 0),
		directory("run/lock", 0o1777, 0), link("var/run", "/run"), link("var/lock", "/run/lock"),
		directory("var/log", 0o755, 0),
		file("etc/passwd", 0o644, passwd), file("etc/group", 0o644, group),
		file("etc/nsswitch.conf", 0o644, "passwd: files\ngroup: files\nhosts: files dns\n"),
		link("etc/alternatives/awk", "/usr/bin/mawk"), link("usr/bin/awk", "/etc/alternatives/awk"),
		file("usr/local/bin/image-label", 0o755, source("files/image-label.sh")),
	}
}

// account returns /etc/passwd and /etc/group with one more user, who is also in the group games.
func account(name string, uid int, home string) []entry {
	return []entry{
		file("etc/passwd", 0o644, passwd+fmt.Sprintf("%s:x:%d:%[2]d::%s:/bin/sh\n", name, uid, home)),
		file("etc/group", 0o644, group+fmt.Sprintf("games:x:60:%s\n%[1]s:x:%d:\n", name, uid)),
	}
}

func postgres() recipe {
	return recipe{
		packages: []string{"postgresql-15"},
		entries: append(account("postgres", serviceUID, "/var/lib/postgresql"),
			directory("var/lib/postgresql", 0o755, serviceUID),
			directory("var/lib/postgresql/data", 0o700, serviceUID),
			directory("var/run/postgresql", 0o3777, serviceUID),
			file(entrypoint, 0o755, source("files/postgres.sh"))),
		run: runConfig{
			Env:        []string{searchPath + ":/usr/lib/postgresql/15/bin", "PGDATA=/var/lib/postgresql/data", "LANG=C.UTF-8"},
			Entrypoint: []string{"docker-entrypoint.sh"}, Cmd: []string{"postgres"}, StopSignal: "SIGINT",
			ExposedPorts: set{"5432/tcp": {}}, Volumes: set{"/var/lib/postgresql/data": {}},
		},
	}
}

func redis() recipe {
	return recipe{
		packages: []string{"redis-server"},
		entries: append(account("redis", serviceUID, "/data"),
			directory("data", 0o755, serviceUID),
			file(entrypoint, 0o755, source("files/redis.sh"))),
		run: runConfig{
			Env: []string{searchPath}, WorkingDir: "/data",
			Entrypoint:   []string{"docker-entrypoint.sh"},
			Cmd:          strings.Fields("redis-server --protected-mode no --appendonly yes"),
			ExposedPorts: set{"6379/tcp": {}}, Volumes: set{"/data": {}},
			Healthcheck: healthcheck{Test: []string{"CMD-SHELL", "redis-cli ping"}, Interval: 5 * time.Second, Timeout: 3 * time.Second},
		},
	}
}

func mariadb() recipe {
	return recipe{
		packages: []string{"mariadb-server-core", "mariadb-client-core"},
		entries: append(account("mysql", serviceUID, "/nonexistent"),
			directory("var/lib/mysql", 0o755, serviceUID),
			directory("run/mysqld", 0o755, serviceUID),
			file("etc/mysql/my.cnf", 0o644, source("files/mariadb.cnf")),
			file(entrypoint, 0o755, source("files/mariadb.sh"))),
		run: runConfig{
			Env: []string{searchPath}, Entrypoint: []string{"docker-entrypoint.sh"}, Cmd: []string{"mariadbd"},
			ExposedPorts: set{"3306/tcp": {}}, Volumes: set{"/var/lib/mysql": {}},
		},
	}
}

func static() recipe {
	return recipe{
		program: source("server/main.go"),
		entries: []entry{directory("data", 0o755, 65534)},
		run: runConfig{
			User: "65534", Env: []string{searchPath}, WorkingDir: "/data",
			Entrypoint: []string{"/server"}, Cmd: []string{"-listen", ":9090"},
			ExposedPorts: set{"9090/tcp": {}}, Volumes: set{"/data": {}},
		},
	}
}

func node() recipe {
	return recipe{
		packages: []string{"nodejs"},
		entries: append(account("node", nodeUID, "/home/node"),
			directory("home/node", 0o755, nodeUID),
			directory("home/node/app", 0o755, nodeUID),
			file("home/node/app/server.js", 0o644, source("files/node.js"))),
		run: runConfig{
			User: "node", Env: []string{searchPath}, WorkingDir: "/home/node/app",
			Cmd: []string{"node", "server.js"}, ExposedPorts: set{"3000/tcp": {}},
		},
	}
}

func python() recipe {
	setuid, capable := file("usr/local/bin/id-setuid", 0o4755, ""), file("usr/local/bin/grep-cap", 0o755, "")
	setuid.copyOf = "usr/bin/id"
	capable.copyOf, capable.capability = "usr/bin/grep", bindCapability
	// The command after gunicorn keeps the shell between tini and the server.
	const command = "gunicorn -w 2 --graceful-timeout 5 -b :${PORT:-8000} --worker-tmp-dir /dev/shm --access-logfile /dev/stdout app:serve; exit"
	return recipe{
		packages: []string{"gunicorn", "tini"},
		entries: append(account("app", serviceUID, "/app"), setuid, capable,
			directory("app/instance", 0o755, serviceUID),
			file("app/app.py", 0o644, source("files/python.py"))),
		run: runConfig{
			User: "app", Env: []string{searchPath}, WorkingDir: "/app",
			Entrypoint: []string{"tini", "--"}, Cmd: []string{"/bin/sh", "-c", command},
			ExposedPorts: set{"8000/tcp": {}}, Volumes: set{"/app/instance": {}},
		},
	}
}

// nginxPackages include the JavaScript module, in which nginx computes its answer.
var nginxPackages = []string{"nginx", "libnginx-mod-http-js"}

// nginxEntries configure nginx in the three images that run it.
func nginxEntries() []entry {
	return []entry{
		file("etc/nginx/.wh.sites-available", 0o644, ""),
		file("etc/nginx/nginx.conf", 0o644, source("files/nginx.conf")),
		file("etc/nginx/listen.conf", 0o644, "listen 80;\n"),
		// The marker follows the file that it must not hide.
		file("usr/share/nginx/html/answer.js", 0o644, source("files/nginx.js")),
		file("usr/share/nginx/html/.wh..wh..opq", 0o644, ""),
		file("usr/local/bin/run-nginx", 0o755, source("files/run-nginx.sh")),
		directory("data", 0o755, wwwUID),
	}
}

func nginx() recipe {
	return recipe{
		packages: nginxPackages,
		entries: append(nginxEntries(),
			link("var/log/nginx/access.log", "/dev/stdout"),
			link("var/log/nginx/error.log", "/dev/stderr"),
			file("docker-entrypoint.sh", 0o755, source("files/nginx.sh"))),
		run: runConfig{
			Env: []string{searchPath}, Entrypoint: []string{"/docker-entrypoint.sh"},
			Cmd: []string{"nginx", "-g", "daemon off;"}, StopSignal: "SIGQUIT", ExposedPorts: set{"80/tcp": {}},
		},
	}
}

func s6() recipe {
	return recipe{
		packages: slices.Concat(nginxPackages, []string{"s6"}),
		entries: append(nginxEntries(),
			link("etc/services.d/nginx/run", "/usr/local/bin/run-nginx"),
			file("init", 0o755, source("files/s6.sh"))),
		run: runConfig{Env: []string{searchPath}, Entrypoint: []string{"/init"}, ExposedPorts: set{"80/tcp": {}}},
	}
}

func supervisord() recipe {
	return recipe{
		packages: slices.Concat(nginxPackages, []string{"supervisor", "redis-server", "cron"}),
		entries: slices.Concat(nginxEntries(), account("redis", serviceUID, "/var/lib/redis"), []entry{
			directory("var/lib/redis", 0o750, serviceUID),
			directory("var/spool/cron/crontabs", 0o1730, 0),
			file("etc/supervisor/conf.d/programs.conf", 0o644, source("files/supervisord.conf")),
		}),
		run: runConfig{
			Env: []string{searchPath}, ExposedPorts: set{"80/tcp": {}, "6379/tcp": {}},
			Cmd: strings.Fields("/usr/bin/supervisord -n -c /etc/supervisor/supervisord.conf"),
		},
	}
}
