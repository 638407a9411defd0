package hcl

import (
	"github.com/hashicorp/hcl/v2"

	"github.com/ganglion-mesh/ganglion/intent"
)

// decodeApp reads an app block.
func decodeApp(b top) intent.App {
	b.read(b.body,
		[]string{"service", "count", "per_host", "singleton", "schedule", "once", "ttl_after_finished", "after", "after_timeout"},
		[]string{"run", "port", "volume", "secret", "resources", "place", "check", "restart", "update", "disconnect", "stop", "reflex", "file", "mount", "network", "route"},
		"port", "volume", "secret", "check", "reflex", "file", "mount", "network", "route")
	a := intent.App{Name: b.name}
	b.str("service", &a.Service)
	if b.attrs["count"] != nil {
		a.Count = new(int)
		b.whole("count", a.Count, false)
	}
	b.boolean("per_host", &a.PerHost)
	b.boolean("singleton", &a.Singleton)
	decodeSchedule(b.block, &a.Schedule)
	b.boolean("once", &a.Once)
	b.parsed("ttl_after_finished", &a.TTLAfterFinished)
	b.strings("after", &a.After)
	b.span("after_timeout", &a.AfterTimeout)
	decodeRunning(b.block, &a)
	decodeSecrets(b.block, &a)
	decodeFiles(b.block, &a)
	decodeNetworks(b.block, &a)
	decodeRoutes(b.block, &a)
	decodeKeeping(b.block, &a)
	b.listed("check", "checks", func(c *block, body hcl.Body) {
		a.Checks = append(a.Checks, decodeCheck(c, body))
	})
	b.listed("reflex", "reflexes", func(c *block, body hcl.Body) {
		a.Reflexes = append(a.Reflexes, decodeReflex(top{c, body}))
	})
	return a
}

// decodeSchedule reads the schedule of an app. An empty one would turn a job into an app that is
// restarted for ever.
func decodeSchedule(b *block, into *string) {
	b.str("schedule", into)
	*into = plainSpanAfter("@every ", *into)
	if a := b.attrs["schedule"]; a != nil && *into == "" && !b.failed() {
		b.addf(a.Expr.Range(), "schedule is empty; write when the job runs, as in \"0 3 * * *\", or leave it out")
	}
}

// decodeRunning reads the run, port, volume, resources and place blocks.
func decodeRunning(b *block, a *intent.App) {
	b.one("run", func(c *block, body hcl.Body) {
		c.read(body, []string{
			"command", "artifact", "digest", "env", "user", "dir", "timeout", "umask", "open_files", "runtime_dir",
			"image", "args", "capabilities", "devices", "privileged", "pid", "expose",
			"network", "hostname", "init", "seccomp", "shm_size", "sysctls", "read_only",
			"extra_hosts", "dns", "drop_capabilities", "no_new_privileges", "groups", "ulimits",
		}, []string{"tmpfs", "build"}, "tmpfs")
		decodeBuild(c, &a.Run)
		decodeImage(c, &a.Run)
		decodeContainer(c, &a.Run)
		c.strings("command", &a.Run.Command)
		c.parsed("timeout", &a.Run.Timeout)
		c.str("artifact", &a.Run.Artifact)
		c.str("digest", &a.Run.Digest)
		c.stringMap("env", &a.Run.Env)
		c.str("user", &a.Run.User)
		c.str("umask", &a.Run.Umask)
		c.whole("open_files", &a.Run.OpenFiles, true)
		c.str("runtime_dir", &a.Run.RuntimeDir)
		c.str("dir", &a.Run.Dir)
	})
	b.keyed("port", "ports", func(c *block, body hcl.Body) {
		c.read(body, []string{"static", "service", "publish", "protocol", "scrape", "count"}, nil)
		var p intent.Port
		c.whole("static", &p.Static, true)
		c.whole("service", &p.Service, true)
		c.str("publish", (*string)(&p.Publish))
		c.str("protocol", &p.Protocol)
		c.str("scrape", &p.Scrape)
		c.whole("count", &p.Count, true)
		put(&a.Ports, c.name, p)
	})
	b.keyed("volume", "volumes", func(c *block, body hcl.Body) {
		put(&a.Volumes, c.name, decodeVolume(c, body))
	})
	b.one("resources", func(c *block, body hcl.Body) {
		c.read(body, []string{"cpu", "memory", "cpu_limit", "memory_limit"}, nil)
		c.float("cpu", &a.Resources.CPU)
		c.parsed("memory", &a.Resources.Memory)
		c.float("cpu_limit", &a.Resources.CPULimit)
		c.parsed("memory_limit", &a.Resources.MemoryLimit)
	})
	b.one("place", func(c *block, body hcl.Body) {
		c.read(body, []string{"require", "prefer", "spread", "host", "hosts", "avoid", "with", "holders"}, nil)
		c.strings("require", &a.Place.Require)
		c.strings("prefer", &a.Place.Prefer)
		a.Place.Require, a.Place.Prefer = each(a.Place.Require, unescape), each(a.Place.Prefer, unescape)
		c.str("spread", &a.Place.Spread)
		c.str("host", &a.Place.Host)
		c.strings("hosts", &a.Place.Hosts)
		c.strings("avoid", &a.Place.Avoid)
		c.strings("with", &a.Place.With)
		c.strings("holders", &a.Place.Holders)
		if at := c.attrs["hosts"]; at != nil && len(a.Place.Hosts) == 0 && !c.failed() {
			c.addf(at.Expr.Range(), "hosts is empty; name a host, or leave it out to allow every host")
		}
	})
}

// decodeImage reads the fields of a run block that belong to an image.
func decodeImage(c *block, r *intent.Run) {
	c.str("image", &r.Image)
	c.strings("args", &r.Args)
	c.strings("capabilities", &r.Capabilities)
	c.strings("devices", &r.Devices)
	c.boolean("privileged", &r.Privileged)
	c.str("pid", &r.PID)
	var expose bool
	r.NoExpose = c.boolean("expose", &expose) && !expose
}

// decodeContainer reads the namespaces, mounts and filter of an image.
func decodeContainer(c *block, r *intent.Run) {
	c.str("network", &r.Network)
	c.str("hostname", &r.Hostname)
	c.boolean("init", &r.Init)
	c.str("seccomp", &r.Seccomp)
	c.parsed("shm_size", &r.ShmSize)
	c.stringMap("sysctls", &r.Sysctls)
	c.boolean("read_only", &r.ReadOnly)
	c.stringMap("extra_hosts", &r.ExtraHosts)
	c.strings("dns", &r.DNS)
	c.strings("drop_capabilities", &r.DropCapabilities)
	c.boolean("no_new_privileges", &r.NoNewPrivileges)
	c.strings("groups", &r.Groups)
	c.stringMap("ulimits", &r.Ulimits)
	c.keyed("tmpfs", "tmpfs", func(c *block, body hcl.Body) {
		c.read(body, []string{"size", "mode", "exec"}, nil)
		t := intent.Tmpfs{Path: c.name}
		c.parsed("size", &t.Size)
		c.str("mode", &t.Mode)
		c.boolean("exec", &t.Exec)
		r.Tmpfs = append(r.Tmpfs, t)
	})
}

func decodeNetworks(b *block, a *intent.App) {
	b.keyed("network", "networks", func(c *block, body hcl.Body) {
		c.read(body, []string{"aliases", "internal", "external"}, nil)
		var n intent.Network
		c.strings("aliases", &n.Aliases)
		c.boolean("internal", &n.Internal)
		c.boolean("external", &n.External)
		put(&a.Networks, c.name, n)
	})
}

// put sets a key of a map, and makes the map if it is nil.
func put[V any](m *map[string]V, key string, v V) {
	if *m == nil {
		*m = map[string]V{}
	}
	(*m)[key] = v
}

func decodeSecrets(b *block, a *intent.App) {
	b.keyed("secret", "secrets", func(c *block, body hcl.Body) {
		c.read(body, []string{"env", "on_change"}, nil)
		var s intent.Secret
		c.str("env", &s.Env)
		c.str("on_change", &s.OnChange)
		put(&a.Secrets, c.name, s)
	})
}

// decodeKeeping reads the restart, update, disconnect and stop blocks.
func decodeKeeping(b *block, a *intent.App) {
	b.one("restart", func(c *block, body hcl.Body) {
		c.read(body, []string{"on", "limit", "window", "backoff_max"}, nil)
		c.str("on", &a.Restart.On)
		c.whole("limit", &a.Restart.Limit, false)
		a.Restart.Never = c.attrs["limit"] != nil && a.Restart.Limit == 0
		c.span("window", &a.Restart.Window)
		c.span("backoff_max", &a.Restart.BackoffMax)
	})
	b.one("update", func(c *block, body hcl.Body) {
		c.read(body, []string{"strategy", "parallel", "canary", "healthy_for", "deadline", "on_failure", "max_error_rate"}, nil)
		c.str("strategy", &a.Update.Strategy)
		c.whole("parallel", &a.Update.Parallel, true)
		c.whole("canary", &a.Update.Canary, false)
		c.span("healthy_for", &a.Update.HealthyFor)
		c.span("deadline", &a.Update.Deadline)
		c.str("on_failure", &a.Update.OnFailure)
		c.share("max_error_rate", &a.Update.MaxErrorRate)
	})
	b.one("disconnect", func(c *block, body hcl.Body) {
		c.read(body, []string{"policy", "grace"}, nil)
		c.str("policy", &a.Disconnect.Policy)
		c.span("grace", &a.Disconnect.Grace)
	})
	b.one("stop", func(c *block, body hcl.Body) {
		c.read(body, []string{"signal", "grace", "delay"}, nil)
		c.str("signal", &a.Stop.Signal)
		c.span("grace", &a.Stop.Grace)
		c.span("delay", &a.Stop.Delay)
	})
}

func decodeCheck(c *block, body hcl.Body) intent.Check {
	c.read(body, []string{"path", "port", "scheme", "headers", "status", "command", "every", "timeout", "grace", "failures", "live"}, nil)
	check := intent.Check{Type: intent.CheckType(c.name)}
	c.str("path", &check.Path)
	c.str("port", &check.Port)
	c.str("scheme", &check.Scheme)
	c.stringMap("headers", &check.Headers)
	c.statusCodes("status", &check.Status)
	c.strings("command", &check.Command)
	c.span("every", &check.Every)
	c.span("timeout", &check.Timeout)
	c.span("grace", &check.Grace)
	c.whole("failures", &check.Failures, true)
	var live bool
	if c.boolean("live", &live) {
		check.Live = &live
	}
	return check
}
