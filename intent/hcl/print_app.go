package hcl

import (
	"maps"
	"slices"

	"github.com/hashicorp/hcl/v2/hclwrite"
	"github.com/zclconf/go-cty/cty"

	"github.com/ganglion-mesh/ganglion/intent"
)

// app writes the fields of an app in the order of decodeApp.
func (s section) app(a intent.App) {
	s.text("service", a.Service)
	if a.Count != nil {
		s.body.SetAttributeValue("count", cty.NumberIntVal(int64(*a.Count)))
	}
	s.flag("per_host", a.PerHost)
	s.flag("singleton", a.Singleton)
	s.text("schedule", a.Schedule)
	s.flag("once", a.Once)
	s.span("ttl_after_finished", a.TTLAfterFinished)
	s.list("after", a.After)
	s.span("after_timeout", a.AfterTimeout)
	s.block("run", func(s section) {
		s.text("image", a.Run.Image)
		s.list("command", a.Run.Command)
		s.list("args", a.Run.Args)
		s.span("timeout", a.Run.Timeout)
		s.text("artifact", a.Run.Artifact)
		s.text("digest", a.Run.Digest)
		s.object("env", a.Run.Env)
		s.text("user", a.Run.User)
		s.text("dir", a.Run.Dir)
		s.text("umask", a.Run.Umask)
		s.whole("open_files", a.Run.OpenFiles)
		s.text("runtime_dir", a.Run.RuntimeDir)
		s.list("capabilities", a.Run.Capabilities)
		s.list("devices", a.Run.Devices)
		s.flag("privileged", a.Run.Privileged)
		s.text("pid", a.Run.PID)
		if a.Run.NoExpose {
			s.body.SetAttributeValue("expose", cty.False)
		}
		s.container(a.Run)
		s.build(a.Run.Build)
	})
	for _, name := range slices.Sorted(maps.Keys(a.Ports)) {
		s.labelled("port", name, func(s section) {
			s.whole("static", a.Ports[name].Static)
			s.whole("service", a.Ports[name].Service)
			s.text("publish", string(a.Ports[name].Publish))
			s.text("protocol", a.Ports[name].Protocol)
			s.text("scrape", a.Ports[name].Scrape)
			s.whole("count", a.Ports[name].Count)
		})
	}
	for _, name := range slices.Sorted(maps.Keys(a.Networks)) {
		s.labelled("network", name, func(s section) {
			s.list("aliases", a.Networks[name].Aliases)
			s.flag("internal", a.Networks[name].Internal)
			s.flag("external", a.Networks[name].External)
		})
	}
	s.routes(a.Routes)
	s.files(a)
	for _, name := range slices.Sorted(maps.Keys(a.Volumes)) {
		s.labelled("volume", name, func(s section) { s.volume(a.Volumes[name]) })
	}
	for _, name := range slices.Sorted(maps.Keys(a.Secrets)) {
		s.labelled("secret", name, func(s section) {
			s.text("env", a.Secrets[name].Env)
			s.text("on_change", a.Secrets[name].OnChange)
		})
	}
	s.block("resources", func(s section) {
		s.float("cpu", a.Resources.CPU)
		s.size("memory", a.Resources.Memory)
		s.float("cpu_limit", a.Resources.CPULimit)
		s.size("memory_limit", a.Resources.MemoryLimit)
	})
	s.block("place", func(s section) {
		s.list("require", each(a.Place.Require, intent.Literal))
		s.list("prefer", each(a.Place.Prefer, intent.Literal))
		s.text("spread", a.Place.Spread)
		s.text("host", a.Place.Host)
		s.list("hosts", a.Place.Hosts)
		s.list("holders", a.Place.Holders)
		s.list("avoid", a.Place.Avoid)
		s.list("with", a.Place.With)
	})
	for _, c := range a.Checks {
		s.labelled("check", string(c.Type), func(s section) { s.check(c) })
	}
	s.keeping(a)
	for _, r := range a.Reflexes {
		s.labelled("reflex", r.Name, func(s section) { s.reflex(r) })
	}
}

// container writes the fields of decodeContainer.
func (s section) container(r intent.Run) {
	s.text("network", r.Network)
	s.text("hostname", r.Hostname)
	s.flag("init", r.Init)
	s.text("seccomp", r.Seccomp)
	s.size("shm_size", r.ShmSize)
	s.object("sysctls", r.Sysctls)
	s.flag("read_only", r.ReadOnly)
	s.object("extra_hosts", r.ExtraHosts)
	s.list("dns", r.DNS)
	s.list("drop_capabilities", r.DropCapabilities)
	s.flag("no_new_privileges", r.NoNewPrivileges)
	s.list("groups", r.Groups)
	s.object("ulimits", r.Ulimits)
	for _, t := range r.Tmpfs {
		s.labelled("tmpfs", t.Path, func(s section) {
			s.size("size", t.Size)
			s.text("mode", t.Mode)
			s.flag("exec", t.Exec)
		})
	}
}

// keeping writes the restart, update, disconnect and stop blocks.
func (s section) keeping(a intent.App) {
	s.block("restart", func(s section) {
		s.text("on", a.Restart.On)
		if a.Restart.Never {
			s.body.SetAttributeValue("limit", cty.Zero)
		} else {
			s.whole("limit", a.Restart.Limit)
		}
		s.span("window", a.Restart.Window)
		s.span("backoff_max", a.Restart.BackoffMax)
	})
	s.block("update", func(s section) {
		s.text("strategy", a.Update.Strategy)
		s.whole("parallel", a.Update.Parallel)
		s.whole("canary", a.Update.Canary)
		s.span("healthy_for", a.Update.HealthyFor)
		s.span("deadline", a.Update.Deadline)
		s.text("on_failure", a.Update.OnFailure)
		s.float("max_error_rate", a.Update.MaxErrorRate)
	})
	s.block("disconnect", func(s section) {
		s.text("policy", a.Disconnect.Policy)
		s.span("grace", a.Disconnect.Grace)
	})
	s.block("stop", func(s section) {
		s.text("signal", a.Stop.Signal)
		s.span("grace", a.Stop.Grace)
		s.span("delay", a.Stop.Delay)
	})
}

func (s section) check(c intent.Check) {
	s.text("path", c.Path)
	s.text("port", c.Port)
	s.list("command", c.Command)
	s.span("every", c.Every)
	s.span("timeout", c.Timeout)
	s.span("grace", c.Grace)
	s.whole("failures", c.Failures)
	if c.Live != nil {
		s.body.SetAttributeValue("live", cty.BoolVal(*c.Live))
	}
	s.text("scheme", c.Scheme)
	s.statusCodes("status", c.Status)
	s.object("headers", c.Headers)
}

func (s section) reflex(r intent.Reflex) {
	s.text("when", intent.Literal(r.When))
	s.text("clear", intent.Literal(r.Clear))
	s.span("for", r.For)
	s.span("clear_for", r.ClearFor)
	s.span("max_age", r.MaxAge)
	var acts []hclwrite.Tokens
	for _, a := range r.Act {
		acts = append(acts, call(a))
	}
	s.body.SetAttributeRaw("act", hclwrite.TokensForTuple(acts))
	s.span("cooldown", r.Cooldown)
	s.text("limit", r.Limit)
	s.text("scope", r.Scope)
	s.text("mode", r.Mode)
}

func (s section) sense(x intent.Sense) {
	s.list("command", x.Command)
	s.span("every", x.Every)
	s.span("timeout", x.Timeout)
	s.text("user", x.User)
	s.list("files", x.Files)
	s.list("events", x.Events)
}
