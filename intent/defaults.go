package intent

import "slices"

// The kinds of app.
const (
	KindReplicated = "replicated"
	KindPerHost    = "per_host"
	KindSingleton  = "singleton"
	KindSchedule   = "schedule"
	KindOnce       = "once"
)

// Kind returns how the app's copies are counted: replicated, per_host, singleton,
// schedule or once.
func (a App) Kind() string {
	switch {
	case a.PerHost:
		return KindPerHost
	case a.Singleton:
		return KindSingleton
	case a.Schedule != "":
		return KindSchedule
	case a.Once:
		return KindOnce
	}
	return KindReplicated
}

// Copies returns how many copies the mesh should run: Count for a replicated app, and 1
// for a singleton or a one-shot. It returns 0 for per_host and schedule, which depend on
// the hosts and the time.
func (a App) Copies() int {
	switch a.Kind() {
	case KindReplicated:
		if a.Count != nil {
			return *a.Count
		}
		return 1
	case KindSingleton, KindOnce:
		return 1
	}
	return 0
}

// Normalize returns in with every default filled. It does not change in.
func (in Intents) Normalize() Intents {
	for _, k := range kinds {
		k.normalize(&in)
	}
	return in
}

func (r Reflex) withDefaults() Reflex {
	orElse(&r.Mode, ModeEnforce)
	return r
}

// WithDefaults returns a with every default of docs/fields.md filled. It is
// idempotent, and shares no memory that it changes with a.
func (a App) WithDefaults() App {
	if a.Kind() == KindReplicated && a.Count == nil {
		one := 1
		a.Count = &one
	}
	if a.Run.Build != nil {
		orElse(&a.Run.Image, a.Name)
	}
	a.Checks = slices.Clone(a.Checks)
	for i := range a.Checks {
		a.Checks[i] = a.Checks[i].withDefaults(onlyPort(a.ListenPorts()))
	}
	a.Run, a.Ports, a.Volumes = a.Run.normal(), normalPorts(a.Ports), normalVolumes(a.Volumes)
	a.Secrets = mapSecrets(a.Secrets, func(s *Secret) {
		orElse(&s.OnChange, OnChangeRestart)
		s.Certificate = normalDNSName(s.Certificate)
	})
	if a.Restart.On == RestartOnExit || a.Restart.On == RestartOnFailure && (a.Once || a.Schedule != "") {
		a.Restart.On = "" // the default of its kind, which must not change the version
	}
	a.Files = normalFiles(a.Files)
	orElse(&a.Restart.Limit, 5)
	orElse(&a.Restart.Window, 10*Minute)
	orElse(&a.Restart.BackoffMax, 60*Second)
	orElse(&a.Update.Strategy, StrategyRolling)
	orElse(&a.Update.Parallel, 1)
	orElse(&a.Update.HealthyFor, 5*Second)
	orElse(&a.Update.Deadline, 2*Minute)
	orElse(&a.Update.OnFailure, OnFailureRollback)
	orElse(&a.Disconnect.Policy, DisconnectReplace)
	orElse(&a.Disconnect.Grace, 5*Second)
	if !a.Run.UnresolvedImage() { // else the default is the image's
		orElse(&a.Stop.Signal, "SIGTERM")
	}
	orElse(&a.Stop.Grace, 10*Second)
	a.Reflexes = each(a.Reflexes, Reflex.withDefaults)
	a.Mounts, a.Routes = normalMounts(a.Mounts), a.mapRoutes(Route.withDefaults)
	return a
}

// withDefaults fills in the defaults of a check. A smoke check runs once after a
// rollout, so it gets only a timeout.
func (c Check) withDefaults(onlyPort string) Check {
	orElse(&c.Timeout, Second)
	if c.Type == CheckSmoke {
		return c
	}
	orElse(&c.Every, 5*Second)
	orElse(&c.Failures, 3)
	if c.Selects == "" {
		orElse(&c.Grace, 10*Second)
		orElse(&c.Live, new(true))
	}
	if c.Type == CheckHTTP {
		orElse(&c.Path, "/")
		c = c.normalRequest()
	}
	if c.Type == CheckHTTP || c.Type == CheckTCP {
		orElse(&c.Port, onlyPort)
	}
	return c
}

// onlyPort returns the name of the port if there is exactly one.
func onlyPort(ports map[string]Port) string {
	if len(ports) == 1 {
		for name := range ports {
			return name
		}
	}
	return ""
}

func orElse[T comparable](v *T, otherwise T) {
	var zero T
	if *v == zero {
		*v = otherwise
	}
}
