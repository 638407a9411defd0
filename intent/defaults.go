package intent

import "slices"

// DefaultHealthyFor is the default of Update.HealthyFor.
const DefaultHealthyFor = 5 * Second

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

// Normalize returns a copy of the declarations with every default filled in. It does not modify the receiver.
func (in Intents) Normalize() Intents {
	for _, k := range kinds {
		k.normalize(&in)
	}
	return in
}

func (r Reflex) withDefaults() Reflex {
	setDefault(&r.Mode, ModeEnforce)
	return r
}

// WithDefaults returns the app with every default of docs/fields.md filled in. It is idempotent, and does not modify the
// caller's maps and slices.
func (a App) WithDefaults() App {
	if a.Kind() == KindReplicated && a.Count == nil {
		one := 1
		a.Count = &one
	}
	if a.Run.Build != nil {
		setDefault(&a.Run.Image, a.Name)
	}

	a.Checks = slices.Clone(a.Checks)
	for i := range a.Checks {
		a.Checks[i] = a.Checks[i].withDefaults(onlyPort(a.ListenPorts()))
	}
	a.Run, a.Ports, a.Volumes = a.Run.normalized(), normalizePorts(a.Ports), normalizeVolumes(a.Volumes)
	a.Secrets = mapSecrets(a.Secrets, func(s *Secret) {
		setDefault(&s.OnChange, OnChangeRestart)
		s.Certificate = normalizeDNSName(s.Certificate)
	})

	if a.Restart.On == RestartOnExit || a.Restart.On == RestartOnFailure && (a.Once || a.Schedule != "") {
		a.Restart.On = "" // drop an explicit default, so that it does not change the app's version hash
	}
	a.Files = normalizeFiles(a.Files)
	if a.Sandbox.Equal(nil) {
		a.Sandbox = nil
	}

	setDefault(&a.Restart.Limit, 5)
	setDefault(&a.Restart.Window, 10*Minute)
	setDefault(&a.Restart.BackoffMax, 60*Second)
	setDefault(&a.Update.Strategy, StrategyRolling)
	setDefault(&a.Update.Parallel, 1)
	setDefault(&a.Update.HealthyFor, DefaultHealthyFor)
	setDefault(&a.Update.Deadline, 2*Minute)
	if a.RunsOnce() { // a rollback would run the earlier version again
		setDefault(&a.Update.OnFailure, OnFailureHold)
	}
	setDefault(&a.Disconnect.Policy, a.defaultDisconnectPolicy())
	setDefault(&a.Disconnect.Grace, 5*Second)

	if !a.Run.unresolvedImage() { // an unresolved image may still bring its own stop signal
		setDefault(&a.Stop.Signal, "SIGTERM")
	}
	setDefault(&a.Stop.Grace, 10*Second)

	a.Reflexes = mapSlice(a.Reflexes, Reflex.withDefaults)
	a.Mounts, a.Routes = normalizeMounts(a.Mounts), a.mapRoutes(Route.withDefaults)
	return a
}

// withDefaults fills in the defaults of a check. A smoke check is not periodic, so it needs no interval or failure
// threshold. Only its timeout is set.
func (c Check) withDefaults(onlyPort string) Check {
	setDefault(&c.Timeout, Second)
	if c.Type == CheckSmoke {
		return c
	}

	setDefault(&c.Every, 5*Second)
	setDefault(&c.Failures, 3)
	if c.Selects == "" {
		setDefault(&c.Grace, 10*Second)
		setDefault(&c.Live, new(true))
	}

	if c.Type == CheckHTTP {
		setDefault(&c.Path, "/")
		c = c.normalizeRequest()
	}
	if c.Type == CheckHTTP || c.Type == CheckTCP {
		setDefault(&c.Port, onlyPort)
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

func setDefault[T comparable](v *T, defaultValue T) {
	var zero T
	if *v == zero {
		*v = defaultValue
	}
}

// defaultDisconnectPolicy keeps peers on a lost host, because a replacement would run beside a member of the same name if
// that host is only cut off. A volume has that effect by itself.
func (a App) defaultDisconnectPolicy() string {
	if a.HasPeers() && !a.KeepsData() && !a.Singleton {
		return DisconnectKeep
	}
	return DisconnectReplace
}
