package hcl

import (
	"fmt"
	"slices"
	"strings"

	"github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/hclsyntax"

	"github.com/ganglion-mesh/ganglion/internal/lib/lazyregexp"
)

// foreignAdvice maps attribute and block names from other tools (Compose, Nomad, systemd) to advice on what to write
// instead. Each function receives the user's value, or the first label of the block.
var foreignAdvice = map[string]func(written string) string{
	"image": fixedAdvice("an image is named in the run block: run { image = \"redis:7\" }"),

	"environment": suggestMovingToRunBlock("env = { KEY = \"value\" }"),
	"env":         suggestMovingToRunBlock("env = { KEY = \"value\" }"),
	"command":     suggestMovingToRunBlock("command = [\"/usr/bin/PROGRAM\", \"ARGUMENT\"]"),
	"entrypoint":  suggestMovingToRunBlock("command = [\"/usr/bin/PROGRAM\", \"ARGUMENT\"]"),
	"args":        fixedAdvice("arguments follow the program: run { command = [\"/usr/bin/PROGRAM\", \"ARGUMENT\"] }"),
	"artifact":    suggestMovingToRunBlock("artifact = \"./PACKAGE.tar.gz\""),
	"user":        suggestMovingToRunBlock("user = \"NAME\""),
	"working_dir": suggestMovingToRunBlock("dir = \"/PATH\""),

	"umask": suggestMovingToRunBlock("umask = \"0027\""), "UMask": fixedAdvice("write run { umask = \"0027\" }"),
	"open_files": suggestMovingToRunBlock("open_files = 65536"), "limits": fixedAdvice(openFilesAdvice),
	"ulimit": fixedAdvice(openFilesAdvice), "ulimits": fixedAdvice(openFilesAdvice),
	"nofile": fixedAdvice(openFilesAdvice), "LimitNOFILE": fixedAdvice(openFilesAdvice),
	"runtime_dir":       suggestMovingToRunBlock("runtime_dir = \"NAME\""),
	"runtime_directory": fixedAdvice(runtimeDirAdvice), "RuntimeDirectory": fixedAdvice(runtimeDirAdvice),
	"cap_add": fixedAdvice(capabilitiesAdvice), "AmbientCapabilities": fixedAdvice(capabilitiesAdvice),

	"ExecStart":    fixedAdvice(unitAdvice("command = [\"/usr/bin/PROGRAM\", \"ARGUMENT\"]")),
	"ExecStartPre": fixedAdvice(unitAdvice("before = [\"/usr/bin/PROGRAM\"]")),
	"Environment":  fixedAdvice(unitAdvice("env = { KEY = \"value\" }")), "EnvironmentFile": fixedAdvice(unitAdvice("env = { KEY = \"value\" }")),
	"WorkingDirectory": fixedAdvice(unitAdvice("dir = \"/PATH\"")), "User": fixedAdvice(unitAdvice("user = \"NAME\"")),
	"MemoryMax": fixedAdvice("write resources { memory_limit = \"256MiB\" }"), "Group": fixedAdvice(userGroupAdvice),

	"cron":      func(v string) string { return "write schedule = " + orElse(v, `"0 3 * * *"`) },
	"periodic":  fixedAdvice("write schedule = \"0 3 * * *\""),
	"replicas":  func(v string) string { return "write count = " + orElse(v, "3") },
	"instances": func(v string) string { return "write count = " + orElse(v, "3") },
	"scale":     func(v string) string { return "write count = " + orElse(v, "3") },

	"volumes": volumeAdvice, "volume": volumeAdvice, "mounts": volumeAdvice, "volume_mount": volumeAdvice,

	"healthcheck":  fixedAdvice(checksAdvice),
	"health_check": fixedAdvice(checksAdvice),
	"depends_on":   fixedAdvice("write after = [\"db\"] in the app; ${app.db.PORT} is the address of db"),
	"restart":      restartAdvice,
	"never":        fixedAdvice("write restart { limit = 0 } in a job"),
	"ports":        portsAdvice,
	"port":         portsAdvice,
	"network":      fixedAdvice(networkAdvice),
	"networks":     fixedAdvice(networkAdvice),
	"network_mode": fixedAdvice(networkAdvice),
	"publish":      fixedAdvice("it stands in a port: port \"http\" { publish = \"8080\" }"),

	"hostname": suggestMovingToRunBlock("hostname = \"NAME\""),
	"init":     suggestMovingToRunBlock("init = true"), "read_only": suggestMovingToRunBlock("read_only = true"),
	"shm_size": suggestMovingToRunBlock("shm_size = \"256MiB\""), "sysctls": suggestMovingToRunBlock("sysctls = { \"net.core.somaxconn\" = 1024 }"),
	"seccomp": suggestMovingToRunBlock("seccomp = \"unconfined\""), "security_opt": fixedAdvice("write run { seccomp = \"unconfined\" } to turn the filter off"),
	"tmpfs": fixedAdvice("write a block for each directory in run: tmpfs \"/run\" { size = \"64MiB\" }"),

	"service": fixedAdvice(servicesAdvice), "services": fixedAdvice(servicesAdvice),
	"group": fixedAdvice(oneProgramAdvice + ". For a group of the host: " + userGroupAdvice),
	"task":  fixedAdvice(oneProgramAdvice), "container": fixedAdvice(oneProgramAdvice), "containers": fixedAdvice(oneProgramAdvice),

	"cpu":        fixedAdvice("write resources { cpu = 0.5 }"),
	"memory":     fixedAdvice("write resources { memory = \"256MiB\" }"),
	"mem_limit":  fixedAdvice("write resources { memory = \"256MiB\" }"),
	"constraint": fixedAdvice("write place { require = [\"zone == 'a'\"] }"),
	"affinity":   fixedAdvice("write place { prefer = [\"zone == 'a'\"] }"),

	"stop_grace_period": func(v string) string { return "write stop { grace = " + orElse(v, `"30s"`) + " }" },
	"kill_timeout":      func(v string) string { return "write stop { grace = " + orElse(v, `"30s"`) + " }" },
}

// foreignTopAdvice is like foreignAdvice, for names at the top level of a file.
var foreignTopAdvice = map[string]func(written string) string{
	"job": appAdvice, "service": appAdvice, "services": appAdvice, "group": appAdvice, "task": appAdvice, "container": appAdvice, "deployment": appAdvice,
}

const checksAdvice = "write check \"http\" { path = \"/healthz\" }, or check \"exec\" { command = [\"/usr/bin/PROGRAM\"] }"

const servicesAdvice = "write port \"http\" {} and check \"http\" { path = \"/healthz\" } in the app; other apps reach it at ${app.NAME.http}"

const networkAdvice = "a copy uses the network of its host, unless its image has run { network = \"own\" }; apps of one set then find each other by name"

const openFilesAdvice = "write run { open_files = 65536 }; the limits of CPU and memory stand in resources"

const runtimeDirAdvice = "write run { runtime_dir = \"NAME\" } for /run/NAME"

const capabilitiesAdvice = "a copy that declares port \"http\" { static = 80 } may bind low ports; other capabilities need run { user = \"root\" }"

const oneProgramAdvice = "an app runs one program: run { command = [\"/usr/bin/PROGRAM\"] }; declare an app for each"

const userGroupAdvice = "a copy has the groups of its run.user"

func unitAdvice(example string) string {
	return "write run { " + example + " }; ganglion convert FILE.service converts a whole unit"
}

func fixedAdvice(text string) func(string) string { return func(string) string { return text } }

func suggestMovingToRunBlock(example string) func(string) string {
	return fixedAdvice("it stands in run: run { " + example + " }")
}

func appAdvice(label string) string {
	return fmt.Sprintf("write app %s { run { command = [\"/usr/bin/PROGRAM\"] } }", orElse(label, `"web"`))
}

func restartAdvice(v string) string {
	if v == `"no"` || v == "false" {
		return "a copy that ends is restarted, unless the app has once = true: then it runs to its end"
	}
	return "a copy that ends is always restarted, which needs no word; " +
		"restart { limit = 5 } sets how often within restart.window before an event says that it needs a human"
}

var mountedAt = lazyregexp.New(`:(/[^:"]+)`)

// volumeAdvice returns an error hint for a user who wrote a volume in another tool's syntax, such as "./data:/var/lib/db".
// The hint shows the equivalent volume block.
func volumeAdvice(v string) string {
	at := "/var/lib/NAME"
	if m := mountedAt().FindStringSubmatch(v); m != nil {
		at = m[1]
	}
	return fmt.Sprintf("write volume \"data\" { path = %s } in the app; other directories of the host are where they are", quoteForMessage(at))
}

var portNumber = lazyregexp.New(`([0-9]+)(:[0-9]+)?(/[a-z]+)?"?\s*[],]`)

// portsAdvice returns an error hint for a user who wrote a port in another tool's syntax, such as "80:8080". The hint shows
// a port block with the same host port.
func portsAdvice(v string) string {
	number := "80"
	if m := portNumber().FindStringSubmatch(v + "]"); m != nil {
		number = m[1]
	}
	return fmt.Sprintf("write port \"http\" { static = %s }: the program itself listens there, and nothing is translated; "+
		"port \"http\" {} is any free port. An image with network = \"own\" can publish a port at another number", number)
}

func orElse(v, otherwise string) string {
	if v == "" {
		return otherwise
	}
	return v
}

// explainKeysOfOtherTools records advice for each unsupported name that comes from another tool, and returns the remaining
// diagnostics.
func (b *block) explainKeysOfOtherTools(body hcl.Body, diags hcl.Diagnostics, top bool) hcl.Diagnostics {
	native, ok := body.(*hclsyntax.Body)
	if !ok {
		return diags
	}

	known := foreignAdvice
	if top {
		known = foreignTopAdvice
	}
	return slices.DeleteFunc(diags, func(d *hcl.Diagnostic) bool {
		if d.Subject == nil || !strings.HasPrefix(d.Summary, "Unsupported ") {
			return false
		}
		name := b.sourceText(*d.Subject)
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
		value = b.sourceText(a.Expr.Range())
	}
	for _, inner := range body.Blocks {
		if inner.Type == name && len(inner.Labels) > 0 && value == "" {
			value = quoteForMessage(inner.Labels[0])
		}
	}
	if len(value) > most {
		return ""
	}
	return value
}
