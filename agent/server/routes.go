package server

func (s *Server) routeApps(cfg *Config, to *dispatcher, view *leaderView) {
	apps := &appsAPI{self: cfg.Mesh.Self, raft: cfg.Mesh.Raft, view: view}
	s.mux.HandleFunc("POST /v1/apply", to.atLeader(apps.postApply))
	s.mux.HandleFunc("POST /v1/plan", to.atLeader(apps.postPlan))
	s.mux.HandleFunc("GET /v1/intents", to.atLeader(apps.getIntents))
	s.mux.HandleFunc("DELETE /v1/apps/{app}", to.atLeader(apps.deleteApp))
	s.mux.HandleFunc("GET /v1/apps/{app}/history", to.atLeader(apps.getHistory))
	s.mux.HandleFunc("POST /v1/apps/{app}/rollback", to.atLeader(apps.postRollback))
	s.mux.HandleFunc("POST /v1/apps/{app}/move", to.atLeader(apps.postMove))
	s.mux.HandleFunc("POST /v1/apps/{app}/scale", to.atLeader(apps.postScale))
	s.mux.HandleFunc("POST /v1/apps/{app}/{verb}", to.atLeader(apps.postAppVerb))

	status := &statusAPI{self: cfg.Mesh.Self, pool: cfg.Mesh.Pool, links: cfg.Mesh.Links, raft: cfg.Mesh.Raft, leader: cfg.Leader, reports: cfg.Reports, view: view}
	s.mux.HandleFunc("GET /v1/status", to.atLeader(status.getStatus))
	s.mux.HandleFunc("GET /v1/endpoints/{app}", to.atLeader(status.getEndpoints))

	rules := &reflexesAPI{self: cfg.Mesh.Self, raft: cfg.Mesh.Raft, leader: cfg.Leader, reflexes: cfg.Reflexes}
	s.mux.HandleFunc("GET /v1/reflexes", to.atLeader(rules.getReflexes))
	s.mux.HandleFunc("DELETE /v1/reflexes/{name}", to.atLeader(rules.deleteReflex))
	s.mux.HandleFunc("DELETE /v1/senses/{name}", to.atLeader(rules.deleteSense))
	s.mux.HandleFunc("GET /v1/local/reflexes", to.here(rules.getLocalReflexes))
	s.mux.HandleFunc("GET /v1/local/reflexes/vars", to.here(rules.getLocalVars))
	s.mux.HandleFunc("POST /v1/local/reflexes/mute", to.here(rules.postMute))
	s.mux.HandleFunc("POST /v1/local/reflexes/reset", to.here(rules.postReset))
}

func (s *Server) routeMesh(cfg *Config, to *dispatcher, view *leaderView) {
	settings := &meshAPI{
		self: cfg.Mesh.Self, pool: cfg.Mesh.Pool, raft: cfg.Mesh.Raft, host: cfg.Host, leader: cfg.Leader, freeze: cfg.Freeze,
		view: view, log: cfg.Logger,
	}
	s.mux.HandleFunc("GET /v1/mesh", to.atLeader(settings.getMesh))
	s.mux.HandleFunc("POST /v1/mesh", to.atLeader(settings.postMesh))
	s.mux.HandleFunc("GET /v1/peers", to.atLeader(settings.getPeers))
	s.mux.HandleFunc("GET /v1/snapshot", to.atLeader(settings.getSnapshot))
	s.mux.HandleFunc("GET /v1/snapshot/keys", to.here(settings.getKeys))
	s.mux.HandleFunc("POST /v1/restore", to.atLeader(settings.postRestore))
	s.mux.HandleFunc("POST /v1/tokens", to.atLeader(settings.postToken))
	s.mux.HandleFunc("POST /v1/enrol", to.atLeader(settings.postEnrol))

	hosts := &hostsAPI{
		self: cfg.Mesh.Self, pool: cfg.Mesh.Pool, raft: cfg.Mesh.Raft, leader: cfg.Leader, reports: cfg.Reports, view: view,
	}
	s.mux.HandleFunc("GET /v1/hosts", to.atLeader(hosts.getHosts))
	s.mux.HandleFunc("POST /v1/hosts/{host}/drain", to.atLeader(hosts.postDrain))
	s.mux.HandleFunc("POST /v1/hosts/{host}/undrain", to.atLeader(hosts.postDrain))
	s.mux.HandleFunc("POST /v1/hosts/{host}/remove", to.atLeader(hosts.postRemove))
	s.mux.HandleFunc("POST /v1/hosts/{host}/retire", to.here(hosts.postRetire))

	freezes := &freezeAPI{self: cfg.Mesh.Self, raft: cfg.Mesh.Raft, leader: cfg.Leader, freeze: cfg.Freeze, log: cfg.Logger}
	s.mux.HandleFunc("POST /v1/thaw", to.atLeader(freezes.postThaw))
	s.mux.HandleFunc("POST /v1/freeze", to.here(freezes.postFreeze))
	s.mux.HandleFunc("GET /v1/local/freeze", to.here(freezes.getLocalFreeze))
}

func (s *Server) routeHost(cfg *Config, to *dispatcher) {
	local := &localAPI{
		self: cfg.Mesh.Self, pool: cfg.Mesh.Pool, host: cfg.Host, notes: cfg.Notes, assignments: cfg.Assignments,
		copies: cfg.Copies, targets: cfg.Targets,
	}
	s.mux.HandleFunc("POST /v1/init", to.here(local.refuseMesh))
	s.mux.HandleFunc("POST /v1/join", to.here(local.refuseMesh))
	s.mux.HandleFunc("GET /v1/version", to.here(local.getVersion))
	s.mux.HandleFunc("GET /v1/nats", to.here(local.getNATS))
	s.mux.HandleFunc("POST /v1/leave", to.here(local.postLeave))
	s.mux.HandleFunc("GET /v1/local/status", to.here(local.getLocalStatus))
	s.mux.HandleFunc("GET /v1/local/hosts", to.here(local.getLocalHosts))
	s.mux.HandleFunc("GET /v1/prometheus", to.here(local.getTargets))
	s.mux.HandleFunc("GET /v1/local/reach", to.here(local.getReach))
	s.mux.HandleFunc("POST /v1/local/apps/{app}/{verb}", to.here(local.postLocalVerb))

	usage := &usageAPI{self: cfg.Mesh.Self, pool: cfg.Mesh.Pool, links: cfg.Mesh.Links, copies: cfg.Copies, usage: cfg.Usage}
	s.mux.HandleFunc("GET /v1/usage", usage.getUsage)
	s.mux.HandleFunc("GET /v1/local/usage", to.here(usage.getLocalUsage))

	agents := &agentsAPI{
		self: cfg.Mesh.Self, pool: cfg.Mesh.Pool, links: cfg.Mesh.Links, raft: cfg.Mesh.Raft, host: cfg.Host, leader: cfg.Leader,
		reports: cfg.Reports, grants: cfg.Grants, waits: cfg.Waits, data: cfg.Data, access: s.access, log: cfg.Logger, neverVoter: cfg.NeverVoter, serve: cfg.Serve,
	}
	s.mux.HandleFunc("POST /v1/local/data/{id}/{what}", agents.serveData)
	s.mux.HandleFunc("POST /v1/report", to.here(agents.postReport))
	s.mux.HandleFunc("POST /v1/report/changes", to.here(agents.postReportChanges))
	s.mux.HandleFunc("POST /v1/duplicate", to.here(agents.postDuplicate))
	s.mux.HandleFunc("POST /v1/lease", to.atLeader(agents.postLease))
	s.mux.HandleFunc("POST /v1/permit", to.atLeader(agents.postPermit))
	s.mux.HandleFunc("POST /v1/loan", to.atLeader(agents.postLoan))
	s.mux.HandleFunc("POST /v1/act", to.atLeader(agents.postAct))
	s.mux.HandleFunc("GET /v1/slice", to.here(agents.getAssignments))
	s.mux.HandleFunc("POST /v1/voter", to.here(agents.postVoter))
}

func (s *Server) routeServices(cfg *Config, to *dispatcher) {
	services := &servicesAPI{pool: cfg.Mesh.Pool, dialer: cfg.Dialer, names: cfg.Names, services: cfg.Services}
	s.mux.HandleFunc("GET /v1/names", to.atLeader(services.getNames))
	s.mux.HandleFunc("GET /v1/local/services", to.here(services.getLocalServices))
	s.mux.HandleFunc("GET /v1/local/endpoints/{app}", to.here(services.getLocalEndpoints))
	s.mux.HandleFunc("POST /v1/try", to.here(services.postTry))
}

func (s *Server) routeStreams(cfg *Config, to *dispatcher) {
	recorded := &eventsAPI{pool: cfg.Mesh.Pool, links: cfg.Mesh.Links, recorder: cfg.Recorder, log: cfg.Logger}
	s.mux.HandleFunc("GET /v1/events", recorded.getEvents)
	s.mux.HandleFunc("GET /v1/local/events", recorded.getLocalEvents)
	s.mux.HandleFunc("GET /v1/why/{name}", to.here(recorded.getWhy))
	s.mux.HandleFunc("GET /v1/local/why", to.here(recorded.getLocalWhy))

	logs := &outputAPI{
		self: cfg.Mesh.Self, pool: cfg.Mesh.Pool, links: cfg.Mesh.Links, host: cfg.Host, copies: cfg.Copies,
		outputs: cfg.Outputs, emit: cfg.Emit, log: cfg.Logger,
	}
	s.mux.HandleFunc("GET /v1/logs/{app}", logs.getLogs)
	s.mux.HandleFunc("GET /v1/local/logs/{app}", logs.getLocalAppLogs)
	s.mux.HandleFunc("GET /v1/local/logs/{app}/{n}", logs.getLocalLogs)
	s.mux.HandleFunc("GET /v1/runs/{app}", logs.getRuns)
	s.mux.HandleFunc("GET /v1/local/runs/{app}", logs.getLocalRuns)
	s.mux.HandleFunc("POST /v1/exec/{app}", logs.postExec)
	s.mux.HandleFunc("POST /v1/local/exec/{app}/{n}", logs.postLocalExec)
}

func (s *Server) routePackages(cfg *Config, to *dispatcher) {
	uploads := make(chan struct{}, maxUploads)
	pkgs := &packagesAPI{
		self: cfg.Mesh.Self, pool: cfg.Mesh.Pool, links: cfg.Mesh.Links, raft: cfg.Mesh.Raft, artifacts: cfg.Artifacts,
		packages: cfg.Packages, uploads: uploads, log: cfg.Logger, reads: make(chan struct{}, maxReads),
	}
	s.mux.HandleFunc("GET /v1/artifacts", to.atLeader(pkgs.getArtifacts))
	s.mux.HandleFunc("PUT /v1/artifacts/{digest}", pkgs.putArtifact)
	s.mux.HandleFunc("GET /v1/artifacts/{digest}", pkgs.getArtifact)
	s.mux.HandleFunc("DELETE /v1/artifacts/{digest}", to.atLeader(pkgs.deleteArtifact))
	s.mux.HandleFunc("POST /v1/artifacts/{digest}/spread", to.here(pkgs.postSpread))
	s.mux.HandleFunc("GET /v1/local/artifacts", to.here(pkgs.getLocalArtifacts))
	s.mux.HandleFunc("GET /v1/local/artifacts/{digest}", to.here(pkgs.getLocalArtifact))
	s.mux.HandleFunc("DELETE /v1/local/artifacts/{digest}", to.here(pkgs.deleteLocalArtifact))
	s.mux.HandleFunc("POST /v1/local/artifacts/{digest}/fetch", to.here(pkgs.postFetch))

	signing := &signingAPI{
		self: cfg.Mesh.Self, raft: cfg.Mesh.Raft, artifacts: cfg.Artifacts, packages: cfg.Packages, uploads: uploads,
		log: cfg.Logger,
	}
	s.mux.HandleFunc("POST /v1/artifacts/{digest}/signatures", to.atLeader(signing.postSignature))
	s.mux.HandleFunc("GET /v1/signing", to.atLeader(signing.getSigning))
	s.mux.HandleFunc("POST /v1/signing", to.atLeader(governed(signing.postSigning)))
	s.mux.HandleFunc("POST /v1/signing/keys", to.atLeader(governed(signing.postSigningKey)))
	s.mux.HandleFunc("DELETE /v1/signing/keys/{name}", to.atLeader(governed(signing.deleteSigningKey)))
}
