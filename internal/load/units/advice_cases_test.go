//go:build linux

package units

import (
	"fmt"
	"slices"
	"strings"
)

const (
	otherApp     = "app \"other\" {\n place { host = \"h2\" }\n run { command = [\"/bin/y\"] }\n}"
	jobAfterWeb  = "app \"next\" {\n once = true\n after = [\"web\"]\n run { command = [\"/bin/y\"] }\n}"
	checkOfWeb   = "port \"http\" { static = 8000 }\ncheck \"http\" {}"
	reflexOnExit = "reflex \"ended\" {\n when = \"exit.code != 0\"\n act = [emit(\"ended\", \"warning\")]\n}"
	listedWeb    = "# " + etc + "web.service\n" + plainService
	newStart     = "ExecStart=\nExecStart="
)

func lines(text string) scene { return scene{lines: text} }

func inUnit(text string) scene { return scene{lines: "[Unit]\n" + text} }

func args(list ...string) scene { return scene{args: list} }

func (s scene) with(files ...string) scene {
	s.files = slices.Concat(s.files, files)
	return s
}

func (s scene) named(list ...string) scene {
	s.args = list
	return s
}

func adviceCases() []adviceCase {
	return slices.Concat(adviceOnInput(), adviceOnTimers(), adviceOnCommands(), adviceOnLife(), adviceOnOrder(), adviceOnFiles(), adviceOnRights())
}

func adviceOnInput() []adviceCase {
	plain := &scene{}
	template := scene{}.with(lib+"web@.service", plainService, "/tmp/job@.service", plainService, "/tmp/job@a.service", plainService)
	hidden := scene{}.with(lib+"web.service", plainService)
	var many, large []string
	for i := range maxUnits + 1 {
		many = append(many, fmt.Sprintf("# /a%d.service\n%s", i, plainService))
	}
	for _, unit := range many[:20] {
		large = append(large, unit+strings.Repeat("Usr=a\n", 200))
	}

	return []adviceCase{
		{says: "daemon-reload first", given: args("# Warning: web.service changed on disk\n" + listedWeb), then: new(args(listedWeb))},
		{says: "SYSTEMD_COLORS=0", given: args("\x1b[1m" + listedWeb), then: new(args(listedWeb))},
		{says: "shows no file", given: args(listedWeb + "# Unit a.service is masked.\n"), then: new(args(listedWeb))},
		{says: "has no name of a unit", given: args(plainService), then: new(args(listedWeb))},
		{says: "without its unit", given: args("# /a.service.d/a.conf\n"), then: new(args(listedWeb + "\n# /web.service.d/a.conf\n"))},
		{says: "or be a comment", given: args(listedWeb + listedWeb), then: plain},
		{says: "is a quadlet", given: args("[Container]\n"), then: new(args(listedWeb)), app: "run {\n command = null\n user = null\n}"},
		{says: "is masked", given: args("web", "a").with(lib+"a.service", ""), then: plain},
		{says: "neither a file nor", given: args("a"), then: new(args("a").with(lib+"a.service", plainService))},
		{says: "neither a service nor", given: args("web", "web.socket"), then: plain},
		{says: "run: ganglion convert web.service", given: hidden.named(lib + "web.service"), then: new(hidden.named("web.service"))},
		{says: "convert web@INSTANCE.service", given: template.named("web@"), then: new(template.named("web@a.service"))},
		{says: "save it as job@INSTANCE", given: template.named("/tmp/job@.service"), then: new(template.named("/tmp/job@a.service"))},
		{says: "unit of a user", given: args("# /etc/systemd/user/a.service\n" + plainService), then: new(args("# /a.service\n" + plainService + "User=shop"))},
		{says: "convert as root", given: args("closed").with(lib+"closed.service", plainService), then: new(args("closed").with(lib+"closed.service", plainService, "/as-root", ""))},
		{says: "would both be", given: args("web", "Web").with(lib+"Web.service", plainService), then: plain},
		{says: "only groups other", given: lines(newStart + "/bin/true"), then: plain},
		{says: "Debian's PostgreSQL", given: args("# /postgresql.service\n[Service]\nExecStart=/bin/true")},
		{says: "may start on any host", given: args("# /a.service\n" + plainService)},

		{says: "more than 1 MiB", given: args(strings.Repeat("\n", MaxFile+1))},
		{says: "settings; is it", given: args(listedWeb + strings.Repeat("Nice=1\n", maxSettings))},
		{says: "units; convert fewer", given: args(strings.Join(many, "\n")), then: new(args(many[0]))},
		{says: "apps would have more", given: args(large...), then: new(args(large[0]))},
		{says: "values are too large", given: args(listedWeb + "ExecStartPre=/bin/y" + strings.Repeat(" a", 5000)), then: plain},

		{says: "no such value", given: lines("Restart=yes"), then: new(lines("Restart=on-failure"))},
		{says: "a zero byte", given: lines("#\x00"), then: plain},
		{says: "the line Description=", given: inUnit("Description=\xfc"), then: new(inUnit("Description=ü"))},
		{says: "no header of a section", given: lines("[Service] # a"), then: new(lines("[Service]"))},
		{says: "read .include", given: lines(".include /a"), then: plain},
		{says: "%s has no known value", given: lines("Environment=A=%s"), then: new(lines("Environment=A=/bin/sh B=%%s"))},
	}
}

func adviceOnTimers() []adviceCase {
	second := scene{timer: "OnCalendar=daily"}.with(lib+"b.timer", dailyTimer+"Unit=web.service")
	timed := &scene{timer: "OnCalendar=daily"}
	return []adviceCase{
		{says: "start the same service", given: second.named("web.timer", "b.timer"), then: new(second.named("b.timer"))},
		{says: "its other timer b.timer", given: second, then: new(second.named("b.timer"))},
		{says: "is not enabled", given: timed.named("web"), then: timed},
		{says: "which is no service", given: scene{timer: "Unit=a.target"}, then: &scene{timer: "Unit=a.target", args: []string{"web"}}},
		{says: "a.service; name that unit too", given: args("# /a.timer\n" + dailyTimer), then: new(args("# /a.timer\n"+dailyTimer, "# /a.service\n"+plainService))},
		{says: "has neither OnCalendar=", given: scene{timer: "OnBootSec=1"}, then: &scene{timer: "OnBootSec=1", args: []string{"web"}}},
		{says: "that cron can say", given: scene{timer: "OnCalendar=*:*:10"}, then: &scene{timer: "OnCalendar=*:*"}},
		{says: "write whole seconds", given: scene{timer: "OnUnitActiveSec=1500ms"}, then: &scene{timer: "OnUnitActiveSec=30d"}},
		{says: "convert them together", then: timed},
		{says: "move it there", given: scene{timer: "OnCalendar=daily\nRandomizedDelaySec=1h"}, app: `schedule = "30 0 * * *"`},
		{says: "is in UTC", given: args("# /a.service\n" + plainService + "\n# /a.timer\n" + dailyTimer), app: `schedule = "CRON_TZ=Europe/Berlin 0 0 * * *"`},
		{
			says: "a job for each", given: scene{timer: "OnCalendar=daily\nOnCalendar=12:00"},
			more: "app \"noon\" {\n schedule = \"0 12 * * *\"\n run { command = [\"/bin/x\"] }\n}",
		},
		{says: "of its timer", given: scene{timer: "OnCalendar=daily\n[Unit]\nConditionHost=a"}, then: &scene{timer: timed.timer, lines: "[Unit]\nConditionHost=a"}},
	}
}

func adviceOnCommands() []adviceCase {
	const token = "Environment=API_TOKEN=hunter2\n"
	return []adviceCase{
		{says: "Type=forking", given: lines("Type=forking"), then: new(lines(newStart + "/bin/x --foreground"))},
		{says: "StandardInput=socket", given: lines("StandardInput=socket")},
		{says: "several ExecStart=", given: lines("ExecStart=/bin/y"), then: new(lines(newStart + "/bin/y"))},
		{says: "write the program and", given: lines(newStart + "'/bin/y"), then: new(lines(newStart + "'/bin/y'"))},
		{says: "the prefix |", given: lines(newStart + "|y"), then: new(lines(newStart + "/bin/sh -c y"))},
		{says: "its absolute path", given: lines("Environment=PATH=/opt\n" + newStart + "y"), then: new(lines("Environment=PATH=/opt\n" + newStart + "/opt/y"))},
		{says: "is not known here", given: lines(newStart + "/bin/y $SHELL"), then: new(lines(newStart + "/bin/sh -c '/bin/y $$SHELL'"))},
		{says: "a unit of their own", given: lines("ExecStartPre=+/bin/y"), then: new(inUnit("After=a.service").with(lib+"a.service", plainService+"Type=oneshot").named("web", "a"))},
		{says: "a job of its own", given: lines("ExecStartPost=+/bin/y"), more: "app \"next\" {\n schedule = \"@daily\"\n run {\n command = [\"/bin/y\"]\n user = \"root\"\n}\n}"},
		{says: "names this app in after runs it", given: lines("ExecStartPost=/bin/y"), more: jobAfterWeb},
		{says: "set Type=oneshot", given: lines("ExecStartPost=/bin/y"), then: new(lines("Type=oneshot\nExecStartPost=/bin/y"))},
		{says: "write it as ExecStartPre=", given: lines("ExecStopPost=/bin/y"), then: new(lines("ExecStartPre=/bin/y"))},
		{says: "write it as ExecStartPost=", given: lines("ExecStop=/bin/y"), then: new(lines("ExecStartPost=/bin/y"))},
		{says: "maps the others", given: lines("SuccessExitStatus=3"), app: `run { command = ["/opt/script"] }`},
		{says: "redirect it by sh -c", given: lines("StandardInput=file:/a"), app: `run { command = ["sh", "-c", "exec /bin/x </a"] }`},
		{says: "SIGPIPE", given: lines("IgnoreSIGPIPE=yes"), app: `run { command = ["sh", "-c", "trap '' PIPE; exec /bin/x"] }`},
		{says: "let the program write it", given: lines("StandardOutput=append:/a")},

		{says: "quote a value with spaces", given: lines("Environment=A=a b"), then: new(lines(`Environment="A=a b"`))},
		{says: "the agent sets", given: lines("Environment=PORT_A=1"), app: `run { command = ["/usr/bin/env", "PORT_A=1", "/bin/x"] }`},
		{says: "into run.env", given: lines("PassEnvironment=A"), app: `run { env = { A = "1" } }`},
		{says: "API_TOKEN looks like a password", given: lines(token)},
		{says: "before apply, run: ganglion secret set web-token", given: lines(newStart + "/bin/x --token=hunter2")},
		{says: "stands for the whole URL", given: lines(newStart + "/bin/x postgres://a:hunter2@db/a")},
		{says: "among other words", given: lines(newStart + "/bin/sh -c 'API_TOKEN=hunter2 x'"), then: new(lines(token + newStart + "/bin/sh -c x"))},
		{says: "declare a secret", given: lines("LoadCredential=key:/a"), app: `secret "key" {}`},
		{says: "a variable of its own", given: lines("Environment=\"A=-v --password=a\"\n" + newStart + "/bin/x $A"), then: new(lines(token + newStart + "/bin/x -v --password=${API_TOKEN}"))},
		{says: "a script that reads", given: lines(token + "ExecStartPre=/bin/y\nExecStartPre=/bin/y $API_TOKEN"), then: new(lines(token + "ExecStartPre=/opt/script"))},
		{
			says: "a variable too", given: lines(token + newStart + "/bin/x '${API_TOKEN} password=hunter3'"),
			then: new(lines(token + "Environment=DB_PASSWORD=hunter3\n" + newStart + "/bin/x '${API_TOKEN} password=${DB_PASSWORD}'")),
		},
	}
}

func adviceOnLife() []adviceCase {
	const reload = "ExecReload=/bin/kill -HUP $MAINPID"
	return []adviceCase{
		{says: "no boot starts", given: args("# /a.service\n" + plainService + "Restart=no"), app: "restart { limit = null }"},
		{says: "see the block restart", given: lines("RestartSec=5")},
		{says: "keep what prepares a host", given: lines("RemainAfterExit=yes")},
		{says: "that it is alive", given: lines("WatchdogSec=5"), app: checkOfWeb},
		{says: "that it is ready", given: lines("Type=notify"), app: checkOfWeb},
		{says: "for a slow start", given: lines("TimeoutStartSec=10min"), app: checkOfWeb + "\ncheck \"http\" { grace = \"10m\" }\nupdate { deadline = \"15m\" }"},
		{says: "only a job has a timeout", given: lines("RuntimeMaxSec=1d"), app: "reflex \"old\" {\n when = \"app.uptime_seconds > 86400\"\n act = [restart()]\n}"},
		{says: "has no timeout", given: lines("RuntimeMaxSec=2months"), app: `run { timeout = "720h" }`},
		{says: "raise stop.grace", given: lines("TimeoutStopSec=infinity"), app: `stop { grace = "1h" }`},
		{says: "set stop.signal", given: lines("ExecStop=/bin/y"), app: `stop { signal = "SIGINT" }`},
		{says: "after stop.grace", given: lines("SendSIGKILL=no")},
		{says: "send this signal by kill", given: lines("ReloadSignal=USR1")},
		{says: "run this command by ganglion exec", given: lines("ExecReload=/bin/y")},
		{says: `signal("web", "SIGHUP")`, given: lines(reload), app: "reflex \"reload\" {\n when = \"app.mem_bytes > 1GiB\"\n act = [signal(\"web\", \"SIGHUP\")]\n}"},
		{says: "declare notify", given: inUnit("OnFailure=a.service"), app: reflexOnExit, more: `notify "a" { url = "https://example.org/a" }`},
		{says: "names this one in after", given: inUnit("OnSuccess=a.service"), more: jobAfterWeb},
		{says: "a reflex on exit.code", given: inUnit("OnSuccess=a.service"), app: "reflex \"next\" {\n when = \"exit.code == 0\"\n act = [run(\"/bin/y\")]\n}"},

		{says: "open_files = 65536", given: lines("LimitNOFILE=1K")},
		{says: "the soft and the hard", given: lines("LimitNOFILE=1024:4096"), app: "run { open_files = 4096 }"},
		{says: "in bytes", given: lines("MemoryMax=5%")},
		{says: "in cores", given: lines("CPUQuota=0.5%")},
		{says: "DefaultTasksMax", given: lines("TasksMax=infinity")},
		{says: "put the line below [Service]", given: lines("Nice=5")},
	}
}

func adviceOnOrder() []adviceCase {
	return []adviceCase{
		{says: "in after of the other app", given: inUnit("Before=a.service"), more: jobAfterWeb},
		{says: "give the other app a later schedule", given: inUnit("Before=a.service"), more: "app \"next\" {\n schedule = \"0 1 * * *\"\n run { command = [\"/bin/y\"] }\n}"},
		{says: "off one host", given: inUnit("Conflicts=a.service"), more: otherApp},
		{says: "only after orders", given: inUnit("Wants=a.service").with(lib+"a.service", plainService).named("web", "a"), app: `after = ["a"]`},
		{says: "nothing passes a socket", given: lines("Sockets=a.socket"), app: `port "http" { static = 8000 }`},
		{says: "let each boot start", given: inUnit("Requires=a.service")},
		{says: "neither mounts it", given: inUnit("RequiresMountsFor=/mnt/a")},
		{says: "does not mount it", given: inUnit("WantsMountsFor=/mnt/a")},
		{says: "add the path to wait_for", given: inUnit("ConditionPathIsMountPoint=/mnt/a"), app: `wait_for = ["/mnt/a"]`},
		{says: "a command in ExecCondition=", given: inUnit("ConditionPathExists=/a"), then: new(lines("ExecCondition=/bin/test -e /a"))},
		{says: "a command in ExecStartPre=", given: inUnit("AssertPathExists=/a"), then: new(lines("ExecStartPre=/bin/test -e /a"))},
		{says: "that pass it with place", given: inUnit("ConditionHost=h1"), app: `place { host = "h1" }`},
	}
}

func adviceOnFiles() []adviceCase {
	const elsewhere, optional = "# /a.service\n" + plainService, "EnvironmentFile=-/a"
	user := lines("EnvironmentFile=/a")
	return []adviceCase{
		{says: "the unit's host, as root", given: user, then: new(user.with("/a", "A=1"))},
		{says: "the variable A", given: user.with("/a", "A=\xfc"), then: new(user.with("/a", "A=ü"))},
		{says: "convert there", given: args(elsewhere + optional), then: new(lines(optional))},
		{says: "into run.dir", given: lines("User=other\nWorkingDirectory=~"), app: `run { dir = "/home/other" }`},
		{says: "declare volume", given: lines("Environment=A=/srv/data\nStateDirectory=b")},
		{says: "set StateDirectory=a,", given: lines("Environment=A=/var/lib/a/c\nStateDirectory=a/b"), then: new(lines("Environment=A=/var/lib/a/c\nStateDirectory=a"))},
		{says: "declare mount", given: lines("BindPaths=/a")},
		{says: "a volume with that path", given: lines("CacheDirectory=a"), app: `volume "cache" { path = "/var/cache/a" }`},
		{says: "by tmpfiles.d", given: lines("RuntimeDirectory=a a/b"), app: `run { before = ["mkdir", "/run/a/b"] }`},
		{says: "with run.umask", given: lines("RuntimeDirectoryMode=0700"), app: `run { umask = "0077" }`},
		{says: "must last in a volume", given: lines("RuntimeDirectoryPreserve=yes"), app: `volume "data" {}`},
	}
}

func adviceOnRights() []adviceCase {
	const named = `run { user = "shop" }`
	return []adviceCase{
		{says: "primary group", given: lines("Group=adm"), then: new(lines("Group=shop\nUser=shop"))},
		{says: "add the user to these", given: lines("SupplementaryGroups=www-data"), then: new(lines("SupplementaryGroups=adm\nUser=shop"))},
		{says: "in no group of the host", given: lines("Group=adm"), app: named},
		{says: "does not find that user", given: args("# /a.service\n" + plainService + "DynamicUser=yes\nUser=other"), app: named},
		{says: "check the directory server", given: lines("DynamicUser=yes\nUser=silent"), then: new(lines("DynamicUser=yes\nUser=shop"))},
		{says: "a private user cannot get", given: lines(newStart + "/bin/ping"), app: named},
		{says: "cannot get from a shell", given: lines("ExecStartPre=-/bin/ping"), app: `run { before = ["/bin/ping"] }`},
		{says: "binds low ports", given: lines("AmbientCapabilities=CAP_NET_BIND_SERVICE")},
		{says: "does not get CAP_NET_RAW", given: lines("AmbientCapabilities=CAP_NET_RAW")},
		{says: "none of these capabilities", given: lines("AmbientCapabilities=~CAP_NET_RAW")},
		{says: "to exec_paths", given: lines("NoExecPaths=/\nExecPaths=/bin/x\nExecCondition=/bin/x"), app: `sandbox { exec_paths = ["/bin", "/lib", "/usr"] }`},
		{says: "remove the keys of the block", given: lines("ProtectHome=yes\nProtectClock=yes\nExecStartPre=+/bin/y"), app: "sandbox { protect_home = null }"},
	}
}
