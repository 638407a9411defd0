package hcl

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/hclsyntax"
)

// foreign maps names from the files of other tools to advice. Each function receives the
// user's value, or the first label of the block.
var foreign = map[string]func(written string) string{
	"image": says("an image is named in the run block: run { image = \"redis:7\" }"),

	"environment": inRun("env = { KEY = \"value\" }"),
	"env":         inRun("env = { KEY = \"value\" }"),
	"command":     inRun("command = [\"/usr/bin/PROGRAM\", \"ARGUMENT\"]"),
	"entrypoint":  inRun("command = [\"/usr/bin/PROGRAM\", \"ARGUMENT\"]"),
	"args":        says("arguments follow the program: run { command = [\"/usr/bin/PROGRAM\", \"ARGUMENT\"] }"),
	"artifact":    inRun("artifact = \"./PACKAGE.tar.gz\""),
	"user":        inRun("user = \"NAME\""),
	"working_dir": inRun("dir = \"/PATH\""),

	"umask": inRun("umask = \"0027\""), "UMask": says("write run { umask = \"0027\" }"),
	"open_files": inRun("open_files = 65536"), "limits": says(openFiles), "ulimit": says(openFiles), "ulimits": says(openFiles),
	"nofile": says(openFiles), "LimitNOFILE": says(openFiles),
	"runtime_dir": inRun("runtime_dir = \"NAME\""), "runtime_directory": says(runtimeDir), "RuntimeDirectory": says(runtimeDir),
	"cap_add": says(capabilities), "AmbientCapabilities": says(capabilities),

	"cron":      func(v string) string { return "write schedule = " + orElse(v, `"0 3 * * *"`) },
	"periodic":  says("write schedule = \"0 3 * * *\""),
	"replicas":  func(v string) string { return "write count = " + orElse(v, "3") },
	"instances": func(v string) string { return "write count = " + orElse(v, "3") },
	"scale":     func(v string) string { return "write count = " + orElse(v, "3") },

	"volumes": volume, "volume": volume, "mounts": volume, "volume_mount": volume,

	"healthcheck":  says(checks),
	"health_check": says(checks),
	"depends_on":   says("write after = [\"db\"] in the app; ${app.db.PORT} is the address of db"),
	"restart":      restarts,
	"never":        says("write restart { limit = 0 } in a job"),
	"ports":        ports,
	"port":         ports,
	"network":      says(network),
	"networks":     says(network),
	"network_mode": says(network),
	"publish":      says("it stands in a port: port \"http\" { publish = \"8080\" }"),

	"hostname": inRun("hostname = \"NAME\""), "init": inRun("init = true"), "read_only": inRun("read_only = true"),
	"shm_size": inRun("shm_size = \"256MiB\""), "sysctls": inRun("sysctls = { \"net.core.somaxconn\" = 1024 }"),
	"seccomp": inRun("seccomp = \"unconfined\""), "security_opt": says("write run { seccomp = \"unconfined\" } to turn the filter off"),
	"tmpfs": says("write a block for each directory in run: tmpfs \"/run\" { size = \"64MiB\" }"),

	"service": says(services), "services": says(services),
	"group": says(oneProgram), "task": says(oneProgram), "container": says(oneProgram), "containers": says(oneProgram),

	"cpu":        says("write resources { cpu = 0.5 }"),
	"memory":     says("write resources { memory = \"256MiB\" }"),
	"mem_limit":  says("write resources { memory = \"256MiB\" }"),
	"constraint": says("write place { require = [\"zone == 'a'\"] }"),
	"affinity":   says("write place { prefer = [\"zone == 'a'\"] }"),

	"stop_grace_period": func(v string) string { return "write stop { grace = " + orElse(v, `"30s"`) + " }" },
	"kill_timeout":      func(v string) string { return "write stop { grace = " + orElse(v, `"30s"`) + " }" },
}

// foreignTop is like foreign, for names at the top level.
var foreignTop = map[string]func(written string) string{
	"job": asApp, "service": asApp, "services": asApp, "group": asApp, "task": asApp, "container": asApp, "deployment": asApp,
}

const checks = "write check \"http\" { path = \"/healthz\" }, or check \"exec\" { command = [\"/usr/bin/PROGRAM\"] }"

const services = "write port \"http\" {} and check \"http\" { path = \"/healthz\" } in the app; other apps reach it at ${app.NAME.http}"

const network = "a copy uses the network of its host, unless its image has run { network = \"own\" }; apps of one set then find each other by name"

const openFiles = "write run { open_files = 65536 }; the limits of CPU and memory stand in resources"

const runtimeDir = "write run { runtime_dir = \"NAME\" } for /run/NAME"

const capabilities = "a copy that declares port \"http\" { static = 80 } may bind low ports; other capabilities need run { user = \"root\" }"

const oneProgram = "an app runs one program: run { command = [\"/usr/bin/PROGRAM\"] }; declare an app for each"

func says(text string) func(string) string { return func(string) string { return text } }

func inRun(text string) func(string) string { return says("it stands in run: run { " + text + " }") }

func asApp(label string) string {
	return fmt.Sprintf("write app %s { run { command = [\"/usr/bin/PROGRAM\"] } }", orElse(label, `"web"`))
}

func restarts(v string) string {
	if v == `"no"` || v == "false" {
		return "a copy that ends is restarted, unless the app has once = true: then it runs to its end"
	}
	return "a copy that ends is always restarted, which needs no word; restart { limit = 5 } sets how often within restart.window before an event says that it needs a human"
}

var mountedAt = regexp.MustCompile(`:(/[^:"]+)`)

// volume takes the directory in the container from "./data:/var/lib/db".
func volume(v string) string {
	at := "/var/lib/NAME"
	if m := mountedAt.FindStringSubmatch(v); m != nil {
		at = m[1]
	}
	return fmt.Sprintf("write volume \"data\" { path = %s } in the app; other directories of the host are where they are", show(at))
}

var portNumber = regexp.MustCompile(`([0-9]+)(:[0-9]+)?(/[a-z]+)?"?\s*[],]`)

// ports takes the port of the host from "80:8080".
func ports(v string) string {
	number := "80"
	if m := portNumber.FindStringSubmatch(v + "]"); m != nil {
		number = m[1]
	}
	return fmt.Sprintf("write port \"http\" { static = %s }: the program itself listens there, and nothing is translated; port \"http\" {} is any free port. An image with network = \"own\" can publish a port at another number", number)
}

func orElse(v, otherwise string) string {
	if v == "" {
		return otherwise
	}
	return v
}

// explained reports names from other tools with advice, and returns the remaining diagnostics.
func (b *block) explained(body hcl.Body, diags hcl.Diagnostics, top bool) hcl.Diagnostics {
	native, ok := body.(*hclsyntax.Body)
	if !ok {
		return diags
	}
	known := foreign
	if top {
		known = foreignTop
	}
	return slices.DeleteFunc(diags, func(d *hcl.Diagnostic) bool {
		if d.Subject == nil || !strings.HasPrefix(d.Summary, "Unsupported ") {
			return false
		}
		name := b.written(*d.Subject)
		advice := known[name]
		if advice == nil {
			return false
		}
		b.addf(*d.Subject, "%s is not known: %s", name, advice(b.valueOf(native, name)))
		return true
	})
}

// valueOf returns the value or block label written after a name, if it is short.
func (b *block) valueOf(body *hclsyntax.Body, name string) string {
	const most = 60
	value := ""
	if a := body.Attributes[name]; a != nil {
		value = b.written(a.Expr.Range())
	}
	for _, inner := range body.Blocks {
		if inner.Type == name && len(inner.Labels) > 0 && value == "" {
			value = show(inner.Labels[0])
		}
	}
	if len(value) > most {
		return ""
	}
	return value
}
