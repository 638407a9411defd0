package intent

import (
	"path"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// check validates the app with its defaults filled in, as it will be stored. It first checks that count, per_host,
// singleton, schedule and once do not conflict, because the defaults add a count.
func (a App) check(f field) {
	f.at("name").failIf(syntax.CheckName(a.Name))
	a.checkScalingMode(f)
	a = a.asNew().WithDefaults()

	a.Run.check(f.at("run"), a.Ports)
	a.Run.checkBuild(f.at("run"))
	checkProcessSettings(f.at("run"), a)
	a.checkContainer(f.at("run"))
	a.checkDNSSettings(f)

	checkPorts(f.at("ports"), a.Ports, a.Run)
	a.checkPortsAgainstNetwork(f.at("ports"))
	a.checkPeerAndForwardPorts(f.at("ports"))

	a.checkVolumes(f.at("volumes"))
	a.checkGroupSettings(f)
	a.checkMounts(f.at("mounts"))
	a.Resources.check(f.at("resources"))
	a.Place.checkPlacementRules(f.at("place"))
	a.Place.checkHostAndAppNames(f.at("place"), a.Name)

	checks := f.at("checks")
	if len(a.Checks) > maxChecks {
		checks.fail("%d checks; at most %d are allowed", len(a.Checks), maxChecks)
		return
	}
	for i, c := range a.Checks {
		c.check(checks.item(i), a)
	}

	a.checkSandbox(f.at("sandbox"))
	a.checkSecrets(f)
	a.checkFiles(f)
	a.checkLifecycle(f)
	a.checkRoutes(f)
	a.checkStartDependencies(f)
	a.checkWaitFor(f.at("wait_for"))
	a.checkNoBackup(f.at("no_backup"))
	checkJob(f, a)
	checkReflexes(f.at("reflexes"), a.Reflexes)
}

func (a App) checkScalingMode(f field) {
	firstMode := ""
	kind := func(isSet bool, name string) {
		switch {
		case !isSet:
		case firstMode == "":
			firstMode = name
		default:
			f.at(name).fail("%s and %s exclude each other; keep one of count, per_host, singleton, schedule and once", firstMode, name)
		}
	}

	kind(a.Count != nil, "count")
	kind(a.PerHost, "per_host")
	kind(a.Singleton, "singleton")
	kind(a.Schedule != "", "schedule")
	kind(a.Once, "once")

	if a.Count != nil && (*a.Count < 0 || *a.Count > MaxCopies) {
		f.at("count").fail("%d is not a number of copies from 0 to %d", *a.Count, MaxCopies)
	}
	if a.Schedule != "" {
		f.at("schedule").failIf(checkSchedule(a.Schedule))
	}
}

func (r Run) check(f field, ports map[string]Port) {
	if r.Image == "" || len(r.Command) > 0 {
		checkCommand(f.at("command"), r.Command, r.hasPackageOrImage(), ports)
	}
	if r.Image == "" {
		r.checkArtifact(f)
	}
	r.checkEnv(f.at("env"), ports)
	r.checkBefore(f.at("before"), ports)
	if r.checkImage(f, ports); r.Image != "" {
		return
	}

	// Without an image, User names an account on the host, and a relative Dir is inside the package.
	if r.User != "" && !userForm().MatchString(r.User) {
		f.at("user").fail("%s is not the name or number of a user", syntax.Quote(r.User))
	}

	dir := f.at("dir")
	dir.checkText(r.Dir, syntax.MaxText)
	switch {
	case r.Dir == "" || path.IsAbs(r.Dir):
	case r.Artifact == "":
		dir.fail("%s is inside the package, but there is no run.artifact; use an absolute path", syntax.Quote(r.Dir))
	case !pathStaysInsideDir(r.Dir):
		dir.fail("%s leaves the package", syntax.Quote(r.Dir))
	}
}

// hasPackageOrImage reports whether the app brings files that a relative program path can refer to.
func (r Run) hasPackageOrImage() bool { return r.Artifact != "" || r.Image != "" }

func (r Run) checkArtifact(f field) {
	artifact, digest := f.at("artifact"), f.at("digest")
	artifact.checkText(r.Artifact, syntax.MaxText)

	remote := strings.HasPrefix(r.Artifact, "https://")
	switch {
	case strings.HasPrefix(r.Artifact, "sha256:") && !syntax.DigestForm().MatchString(r.Artifact):
		artifact.fail("%s is not sha256: and 64 hex digits", syntax.Quote(r.Artifact))
	case strings.Contains(r.Artifact, "://") && !remote:
		artifact.fail("%s: only https:// is fetched; besides it there are a local path and sha256:…", syntax.Quote(r.Artifact))
	case remote && r.Digest == "":
		artifact.fail("%s needs run.digest, the sha256:… of what it serves", syntax.Quote(r.Artifact))
	case remote:
		checkArtifactURL(artifact, r.Artifact)
	}

	switch {
	case r.Digest == "":
	case !remote:
		digest.fail("run.digest is for an https:// artifact or an image")
	case !syntax.DigestForm().MatchString(r.Digest):
		digest.fail("%s is not sha256: and 64 hex digits", syntax.Quote(r.Digest))
	}
}

// checkCommand validates an argv. Its first word is an absolute path, a path inside the package, or a bare name that is
// looked up in the PATH of the copy.
func checkCommand(f field, argv []string, packaged bool, ports map[string]Port) {
	switch {
	case len(argv) == 0 || argv[0] == "":
		f.fail("a command is required: the program, then its arguments, as a list")
		return
	case len(argv) > MaxArgv:
		f.fail("%d words; at most %d are allowed", len(argv), MaxArgv)
		return
	}

	program := argv[0]
	switch {
	case path.IsAbs(program) || !strings.Contains(program, "/"):
	case !packaged:
		f.item(0).fail("%s is inside the package, but there is no run.artifact; use an absolute path, or a bare name to look up in PATH", syntax.Quote(program))
	case !pathStaysInsideDir(program):
		f.item(0).fail("%s leaves the package", syntax.Quote(program))
	}

	for i, word := range argv {
		f.item(i).checkTemplate(word, ports)
	}
}

// pathStaysInsideDir reports whether a relative path stays inside the directory it starts in.
func pathStaysInsideDir(p string) bool {
	clean := path.Clean(p)
	return clean != ".." && !strings.HasPrefix(clean, "../")
}

func (p Place) checkPlacementRules(f field) {
	rules := func(f field, list []string) {
		if len(list) > maxRules {
			f.fail("%d expressions; at most %d are allowed", len(list), maxRules)
			return
		}
		for i, e := range list {
			f.item(i).checkExpression(e)
		}
	}
	rules(f.at("require"), p.Require)
	rules(f.at("prefer"), p.Prefer)
	if p.Spread != "" && !labelForm().MatchString(p.Spread) {
		f.at("spread").fail("%s is not the name of a label", syntax.Quote(p.Spread))
	}
}

// checkLifecycle validates the restart, update, disconnect and stop settings.
func (a App) checkLifecycle(f field) {
	f.at("restart.limit").checkRange(a.Restart.Limit, 1, 10000)
	if a.RunsOnce() && a.Singleton {
		f.at("restart.limit").fail("a singleton is always restarted; write at least 1, or use once = true for a program that ends")
	}
	if a.Restart.On != "" {
		f.at("restart.on").checkOneOf(a.Restart.On, RestartOnExit, RestartOnFailure, RestartOnBoot)
	}
	if (a.Restart.On == RestartOnFailure || a.Restart.OnlyAtBoot()) && a.Singleton {
		f.at("restart.on").fail("a singleton is always restarted; for a program that ends, use once = true")
	}
	if a.Restart.OnlyAtBoot() && (a.Once || a.Schedule != "" || a.Restart.Never) {
		f.at("restart.on").fail("a job or an app with limit = 0 does not run again at a boot; remove one of the settings")
	}
	f.at("restart.window").checkDuration(a.Restart.Window)
	f.at("restart.backoff_max").checkDuration(a.Restart.BackoffMax)

	f.at("update.strategy").checkOneOf(a.Update.Strategy, StrategyRolling, StrategyBlueGreen)
	if a.Update.Strategy == StrategyBlueGreen && a.PerHost && a.Run.HostNetwork() {
		for _, name := range sortedKeys(a.Ports) {
			if p := a.Ports[name].Static; p != 0 {
				f.at("update.strategy").fail("blue-green runs two copies on every host, and port %s can be had only once; leave out static, or use rolling", syntax.Quote(name))
				break
			}
		}
	}
	if a.Update.Strategy == StrategyBlueGreen && a.KeepsData() {
		f.at("update.strategy").fail("blue-green begins a second set of copies, which would not have the data of the volumes; use rolling")
	}
	if a.Update.Order != "" {
		f.at("update.order").checkOneOf(a.Update.Order, OrderStartFirst, OrderStopFirst)
	}
	if a.Update.Strategy == StrategyBlueGreen && a.Update.Order == OrderStopFirst {
		f.at("update.order").fail("blue-green starts a second set before it stops the first; remove order, or use rolling")
	}

	f.at("update.parallel").checkRange(a.Update.Parallel, 1, MaxCopies)
	f.at("update.canary").checkRange(a.Update.Canary, 0, MaxCopies)
	a.checkMinReady(f.at("update.min_ready"))
	f.at("update.healthy_for").checkDuration(a.Update.HealthyFor)
	f.at("update.deadline").checkDuration(a.Update.Deadline)
	if a.Update.Deadline <= a.Update.HealthyFor && a.Update.Deadline > 0 {
		f.at("update.deadline").fail("%v leaves no time to be healthy for %v; make it longer than update.healthy_for", a.Update.Deadline, a.Update.HealthyFor)
	}
	if a.Update.OnFailure != "" {
		f.at("update.on_failure").checkOneOf(a.Update.OnFailure, OnFailureRollback, OnFailureHold, OnFailureForward)
	}

	f.at("disconnect.policy").checkOneOf(a.Disconnect.Policy, DisconnectReplace, DisconnectKeep)
	f.at("disconnect.grace").checkDuration(a.Disconnect.Grace)
	a.checkStopSignals(f.at("stop"))
	f.at("stop.grace").checkDuration(a.Stop.Grace)
	f.at("stop.delay").checkDuration(a.Stop.Delay)
}
