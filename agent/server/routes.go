package server

import (
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/overload"
)

func (s *Server) routeLive(cfg *Config, to *dispatcher, view *leaderView) *liveAPI {
	live := &liveAPI{raft: cfg.Mesh.Raft, view: view, runner: cfg.Programs}
	s.mux.HandleFunc("GET /v1/live", readAny, to.atLeader(live.getPrograms))
	s.mux.HandleFunc("GET /v1/live/{set}", readAny, to.atLeader(live.getProgram))
	s.mux.HandleFunc("POST /v1/live/{set}", writeAny, to.atLeader(live.postProgram))
	s.mux.HandleFunc("DELETE /v1/live/{set}", writeAny, to.atLeader(live.change(topology.ProgramDelete)))
	s.mux.HandleFunc("POST /v1/live/{set}/pause", writeAny, to.atLeader(live.change(topology.ProgramPause)))
	s.mux.HandleFunc("POST /v1/live/{set}/resume", writeAny, to.atLeader(live.change(topology.ProgramResume)))
	s.mux.HandleFunc("POST /v1/live/{set}/approve", writeAny, to.atLeader(live.postApprove))
	s.mux.HandleFunc("GET /v1/live/{set}/runs/{run}", readAny, to.atLeader(live.getRun))
	s.mux.HandleFunc("POST /v1/live/{set}/runs/{run}/replay", readAny, to.atLeader(live.postReplay))
	s.mux.HandleFunc("POST /v1/live-plan", readAny, to.atLeader(live.postPlan))
	s.mux.HandleFunc("POST /v1/measure", readAny, to.atLeader(live.postMeasure))
	return live
}

func (s *Server) routeApps(cfg *Config, to *dispatcher, view *leaderView, pkgs *packagesAPI, live *liveAPI) {
	apps := &appsAPI{self: cfg.Mesh.Self, raft: cfg.Mesh.Raft, view: view, packages: pkgs, backups: cfg.Backups, secrets: newSecretsAPI(cfg)}
	s.mux.HandleFunc("POST /v1/apply", writeAny, to.atLeader(apps.postApply))
	s.mux.HandleFunc("POST /v1/plan", readAny, to.atLeader(apps.postPlan))
	s.mux.HandleFunc("GET /v1/intents", readAny, s.stale.or(apps.getIntents, s.stale.getIntents))
	s.mux.HandleFunc("GET /v1/sets", readAny, s.stale.or(apps.getSets, s.stale.getSets))
	s.mux.HandleFunc("DELETE /v1/apps/{app}", writeApp, to.atLeader(apps.deleteApp))
	s.mux.HandleFunc("DELETE /v1/ingress", writeMesh, to.atLeader(apps.deleteIngress))
	s.mux.HandleFunc("GET /v1/apps/{app}/history", readApp, to.atLeader(apps.getHistory))
	s.mux.HandleFunc("POST /v1/apps/{app}/rollback", writeApp, to.atLeader(apps.postRollback))
	s.mux.HandleFunc("POST /v1/apps/{app}/move", writeApp, to.atLeader(apps.postMove))
	s.mux.HandleFunc("POST /v1/apps/{app}/recover", writeApp, to.atLeader(apps.postRecover))
	s.mux.HandleFunc("POST /v1/apps/{app}/backup", writeApp, to.atLeader(apps.postBackup))
	s.mux.HandleFunc("POST /v1/one-offs/{app}", execApp, to.atLeader(apps.postOneOff))
	s.mux.HandleFunc("POST /v1/secret-rollout", writeMesh, to.atLeader(apps.postSecretRollout))
	s.mux.HandleFunc("POST /v1/apps/{app}/scale", writeApp, to.atLeader(apps.postScale))
	s.mux.HandleFunc("POST /v1/apps/{app}/{verb}", writeApp, to.atLeader(apps.postAppVerb))

	kept := &keptAPI{view: view, links: cfg.Mesh.Links, data: cfg.Data}
	s.mux.HandleFunc("GET /v1/kept", readAny, to.atLeader(kept.getKept))
	s.mux.HandleFunc("DELETE /v1/kept/{id}", writeMesh, to.atLeader(kept.deleteKept))
	s.mux.HandleFunc("DELETE /v1/local/kept/{id}", asAgent, to.here(kept.deleteLocalKept))

	status := &statusAPI{self: cfg.Mesh.Self, pool: cfg.Mesh.Pool, links: cfg.Mesh.Links, raft: cfg.Mesh.Raft, leader: cfg.Leader, reports: cfg.Reports, view: view, live: live, vault: cfg.Vault}
	s.status = status
	s.mux.HandleFunc("GET /v1/status", readAny, s.stale.or(status.getStatus, s.stale.getStatus))
	s.mux.HandleFunc("GET /v1/endpoints/{app}", readApp, to.atLeader(status.getEndpoints))

	rules := &reflexesAPI{self: cfg.Mesh.Self, raft: cfg.Mesh.Raft, leader: cfg.Leader, reflexes: cfg.Reflexes}
	s.mux.HandleFunc("GET /v1/reflexes", readAny, to.atLeader(rules.getReflexes))
	s.mux.HandleFunc("DELETE /v1/reflexes/{name}", writeMesh, to.atLeader(rules.deleteReflex))
	s.mux.HandleFunc("DELETE /v1/senses/{name}", writeMesh, to.atLeader(rules.deleteSense))
	s.mux.HandleFunc("GET /v1/local/reflexes", readAny, to.here(rules.getLocalReflexes))
	s.mux.HandleFunc("GET /v1/local/reflexes/vars", readMesh, to.here(rules.getLocalVars))
	s.mux.HandleFunc("POST /v1/local/reflexes/mute", atSocket, to.here(rules.postMute))
	s.mux.HandleFunc("POST /v1/local/reflexes/reset", atSocket, to.here(rules.postReset))
}

func (s *Server) routeBackupTargets(cfg *Config, to *dispatcher) {
	targets := &targetsAPI{raft: cfg.Mesh.Raft, keeper: cfg.Backups}
	s.mux.HandleFunc("GET /v1/backups", readAny, to.atLeader(targets.getBackups))
	s.mux.HandleFunc("POST /v1/backup-targets/{name}/check", writeMesh, to.atLeader(targets.postCheck))
	s.mux.HandleFunc("POST /v1/backup-targets/{name}/mesh", writeMesh, to.atLeader(targets.postMesh))
	s.mux.HandleFunc("POST /v1/backup-targets/{name}/init", writeMesh, to.atLeader(targets.postInit))
	s.mux.HandleFunc("DELETE /v1/backup-targets/{name}", writeMesh, to.atLeader(targets.deleteTarget))
}

func (s *Server) routeNotifies(cfg *Config, to *dispatcher) {
	notifies := &notifyAPI{raft: cfg.Mesh.Raft, test: cfg.TestNotify}
	s.mux.HandleFunc("POST /v1/notifies/{name}/test", writeMesh, to.atLeader(notifies.postTest))
	s.mux.HandleFunc("DELETE /v1/notifies/{name}", writeMesh, to.atLeader(notifies.deleteNotify))
}

func (s *Server) routeSecrets(cfg *Config, to *dispatcher) *secretsAPI {
	secrets := newSecretsAPI(cfg)
	s.mux.HandleFunc("GET /v1/secrets", readAny, to.atLeader(secrets.getSecrets))
	s.mux.HandleFunc("POST /v1/secrets/{name}", writeMesh, to.atLeader(secrets.postSecret))
	s.mux.HandleFunc("DELETE /v1/secrets/{name}", writeMesh, to.atLeader(secrets.deleteSecret))
	s.mux.HandleFunc("POST /v1/secret-values", asAgent, to.here(secrets.postValues))
	s.mux.HandleFunc("POST /v1/secret-keys", asAgent, to.here(secrets.postKeys))
	s.mux.HandleFunc("POST /v1/secret-keys/fetch", asAgent, to.here(secrets.postFetchKeys))
	certificates := &certificatesAPI{raft: cfg.Mesh.Raft}
	s.mux.HandleFunc("GET /v1/ca", readAny, to.atLeader(certificates.getCA))
	s.mux.HandleFunc("POST /v1/certificates/renew", writeMesh, to.atLeader(certificates.postRenew))
	return secrets
}

func (s *Server) routeMesh(cfg *Config, to *dispatcher, view *leaderView, secrets *secretsAPI, live *liveAPI) {
	settings := &meshAPI{
		self: cfg.Mesh.Self, pool: cfg.Mesh.Pool, raft: cfg.Mesh.Raft, router: cfg.Mesh.Router, host: cfg.Host, leader: cfg.Leader, freeze: cfg.Freeze,
		view: view, secrets: secrets, live: live, backups: cfg.Backups, log: cfg.Logger, certLife: cfg.CertificateLife,
	}
	s.mesh = settings
	s.mux.HandleFunc("GET /v1/mesh", readAny, s.stale.or(settings.getMesh, s.stale.getMesh))
	s.mux.HandleFunc("POST /v1/mesh", writeMesh, to.atLeader(settings.postMesh))
	s.mux.HandleFunc("GET /v1/peers", readAny, s.stale.or(settings.getPeers, s.stale.getPeers))
	s.mux.HandleFunc("GET /v1/snapshot", writeMesh, s.stale.or(settings.getSnapshot, s.stale.getSnapshot))
	s.mux.HandleFunc("GET /v1/snapshot/keys", readKeys, to.here(settings.getKeys))
	s.mux.HandleFunc("POST /v1/restore", writeMesh, to.atLeader(settings.postRestore))
	s.mux.HandleFunc("POST /v1/enrol", asAgent, to.atLeader(settings.postEnrol))

	recovery := &quorumAPI{recoverer: cfg.Quorum, links: cfg.Mesh.Links, to: to}
	s.mux.HandleFunc("POST /v1/recover", asAdmin, recovery.postRecover)
	s.mux.HandleFunc("GET /v1/local/survey", asAgent, to.here(recovery.getSurvey))

	tokens := &tokensAPI{raft: cfg.Mesh.Raft}
	s.mux.HandleFunc("POST /v1/tokens", asMember, to.atLeader(tokens.postToken))
	s.mux.HandleFunc("GET /v1/tokens", asAdmin, to.atLeader(tokens.getTokens))
	s.mux.HandleFunc("DELETE /v1/tokens/{id}", asAdmin, to.atLeader(tokens.deleteToken))
	s.mux.HandleFunc("GET /v1/operators/{id}", readAny, to.atLeader(s.mux.operators.getOperator))

	hosts := &hostsAPI{
		self: cfg.Mesh.Self, pool: cfg.Mesh.Pool, raft: cfg.Mesh.Raft, leader: cfg.Leader, reports: cfg.Reports, view: view,
	}
	s.hosts = hosts
	s.mux.HandleFunc("GET /v1/hosts", readAny, s.stale.or(hosts.getHosts, s.stale.getHosts))
	s.mux.HandleFunc("POST /v1/hosts/{host}/drain", writeMesh, to.atLeader(hosts.postDrain))
	s.mux.HandleFunc("POST /v1/hosts/{host}/undrain", writeMesh, to.atLeader(hosts.postDrain))
	s.mux.HandleFunc("DELETE /v1/host-blocks/{name}", asAdmin, to.atLeader(hosts.deleteBlock))
	s.mux.HandleFunc("POST /v1/hosts/{host}/remove", writeMesh, to.atLeader(hosts.postRemove))
	s.mux.HandleFunc("POST /v1/hosts/{host}/retire", asAgent, to.here(hosts.postRetire))

	maintenance := &maintenanceAPI{raft: cfg.Mesh.Raft, leader: cfg.Leader, view: view}
	s.mux.HandleFunc("GET /v1/maintenance", readMesh, to.atLeader(maintenance.getMaintenance))
	s.mux.HandleFunc("POST /v1/maintenance", asAdmin, to.atLeader(maintenance.postMaintenance))
	s.mux.HandleFunc("POST /v1/maintenance/cancel", asAdmin, to.atLeader(maintenance.postCancel))

	rotation := &keysAPI{pool: cfg.Mesh.Pool, raft: cfg.Mesh.Raft, reports: cfg.Reports}
	s.mux.HandleFunc("GET /v1/keys", readMesh, to.atLeader(rotation.getKeyStatus))
	s.mux.HandleFunc("POST /v1/keys/rotate", asAdmin, to.atLeader(rotation.postRotate))

	freezes := &freezeAPI{self: cfg.Mesh.Self, raft: cfg.Mesh.Raft, leader: cfg.Leader, freeze: cfg.Freeze, log: cfg.Logger}
	s.mux.HandleFunc("POST /v1/thaw", writeMesh, to.atLeader(freezes.postThaw))
	s.mux.HandleFunc("POST /v1/freeze", writeMesh, to.here(freezes.postFreeze))
	s.mux.HandleFunc("GET /v1/local/freeze", readAny, to.here(freezes.getLocalFreeze))
}

func (s *Server) routeHost(cfg *Config, to *dispatcher) {
	local := &localAPI{
		self: cfg.Mesh.Self, pool: cfg.Mesh.Pool, host: cfg.Host, notes: cfg.Notes, assignments: cfg.Assignments,
		copies: cfg.Copies, targets: cfg.Targets, router: cfg.Mesh.Router,
	}
	s.mux.HandleFunc("POST /v1/init", asMember, to.here(local.refuseMesh))
	s.mux.HandleFunc("POST /v1/join", asMember, to.here(local.refuseMesh))
	s.mux.HandleFunc("GET /v1/version", readAny, to.here(local.getVersion))
	s.mux.HandleFunc("GET /v1/nats", readAny, to.here(local.getNATS))
	s.mux.HandleFunc("POST /v1/leave", atSocket, to.here(local.postLeave))
	s.mux.HandleFunc("GET /v1/local/status", readAny, to.here(local.getLocalStatus))
	s.mux.HandleFunc("GET /v1/local/hosts", readAny, to.here(local.getLocalHosts))
	s.mux.HandleFunc("GET /v1/prometheus", readMesh, to.here(local.getTargets))
	s.mux.HandleFunc("GET /v1/local/reach", readMesh, to.here(local.getReach))
	s.mux.HandleFunc("POST /v1/local/apps/{app}/{verb}", atSocket, to.here(local.postLocalVerb))

	usage := &usageAPI{self: cfg.Mesh.Self, pool: cfg.Mesh.Pool, links: cfg.Mesh.Links, copies: cfg.Copies, usage: cfg.Usage, traffic: cfg.Traffic}
	s.mux.HandleFunc("GET /v1/usage", readAny, usage.getUsage)
	s.mux.HandleFunc("GET /v1/local/usage", readAny, to.here(usage.getLocalUsage))
	samples := &samplesAPI{host: cfg.Mesh.Self.Name, sample: cfg.Sample}
	s.mux.HandleFunc("POST /v1/local/samples", asAgent, to.here(samples.postSamples))

	agents := &agentsAPI{
		self: cfg.Mesh.Self, pool: cfg.Mesh.Pool, links: cfg.Mesh.Links, raft: cfg.Mesh.Raft, host: cfg.Host, leader: cfg.Leader,
		reports: cfg.Reports, grants: cfg.Grants, waits: cfg.Waits, data: cfg.Data, mirrors: cfg.Mirrors, access: s.access, log: cfg.Logger, neverVoter: cfg.NeverVoter, serve: cfg.Serve,
	}
	s.mux.HandleFunc("POST /v1/local/data/{id}/{what}", asAgent, agents.serveData)
	s.mux.HandleFunc("POST /v1/local/mirrors/{app}/{id}", asAgent, agents.serveMirror)
	s.mux.HandleFunc("POST /v1/report", asAgent, to.here(agents.postReport))
	s.mux.HandleFunc("POST /v1/report/changes", asAgent, to.here(agents.postReportChanges))
	s.mux.HandleFunc("POST /v1/duplicate", asAgent, to.here(agents.postDuplicate))
	s.mux.HandleFunc("POST /v1/lease", asAgent, to.atLeader(agents.postLease))
	s.mux.HandleFunc("POST /v1/permit", asAgent, to.atLeader(agents.postPermit))
	s.mux.HandleFunc("POST /v1/loan", asAgent, to.atLeader(agents.postLoan))
	s.mux.HandleFunc("POST /v1/act", asAgent, to.atLeader(agents.postAct))
	s.mux.HandleFunc("POST /v1/one-off-ends", asAgent, to.atLeader(agents.postEndOneOff))
	s.mux.HandleFunc("GET /v1/slice", asAgent, to.here(paced(agents.getAssignments, overload.Backlog)))
	s.mux.HandleFunc("POST /v1/voter", asAgent, to.here(agents.postVoter))
}

func (s *Server) routeServices(cfg *Config, to *dispatcher) {
	services := &servicesAPI{pool: cfg.Mesh.Pool, dialer: cfg.Dialer, names: cfg.Names, services: cfg.Services}
	s.mux.HandleFunc("GET /v1/names", readMesh, to.atLeader(paced(services.getNames, overload.Backlog)))
	s.mux.HandleFunc("GET /v1/local/services", readMesh, to.here(services.getLocalServices))
	s.mux.HandleFunc("GET /v1/local/endpoints/{app}", readApp, to.here(services.getLocalEndpoints))
	s.mux.HandleFunc("POST /v1/try", asAgent, to.here(services.postTry))
	s.mux.HandleFunc("POST /v1/try/link", asAgent, to.here(services.postTryLink))
}

func (s *Server) routeStreams(cfg *Config, to *dispatcher) {
	recorded := &eventsAPI{pool: cfg.Mesh.Pool, links: cfg.Mesh.Links, recorder: cfg.Recorder, stream: cfg.Stream, log: cfg.Logger}
	s.mux.HandleFunc("GET /v1/events", readAny, recorded.getEvents)
	s.mux.HandleFunc("GET /v1/local/events", readAny, recorded.getLocalEvents)
	s.mux.HandleFunc("GET /v1/why/{name}", readApp, to.here(recorded.getWhy))
	s.mux.HandleFunc("GET /v1/local/why", readMesh, to.here(recorded.getLocalWhy))

	logs := &outputAPI{
		self: cfg.Mesh.Self, pool: cfg.Mesh.Pool, links: cfg.Mesh.Links, copies: cfg.Copies,
		outputs: cfg.Outputs, redact: cfg.Redact, emit: cfg.Emit, log: cfg.Logger,
	}
	s.mux.HandleFunc("GET /v1/logs/{app}", readApp, logs.getLogs)
	s.mux.HandleFunc("GET /v1/local/logs/{app}", readApp, logs.getLocalAppLogs)
	s.mux.HandleFunc("GET /v1/local/logs/{app}/{n}", readApp, logs.getLocalLogs)
	s.mux.HandleFunc("GET /v1/runs/{app}", readApp, logs.getRuns)
	s.mux.HandleFunc("GET /v1/local/runs/{app}", readApp, logs.getLocalRuns)
	s.mux.HandleFunc("POST /v1/exec/{app}", execApp, logs.postExec)
	s.mux.HandleFunc("POST /v1/local/exec/{app}/{n}", execApp, logs.postLocalExec)
	s.mux.HandleFunc("POST /v1/one-offs/{app}/{host}/{id}", execApp, logs.postRun)
	s.mux.HandleFunc("POST /v1/local/one-offs/{app}/{id}", execApp, logs.postLocalRun)

	files := &filesAPI{outputAPI: logs, data: cfg.Data}
	s.mux.HandleFunc("POST /v1/cp/{app}", execApp, files.postCp)
	s.mux.HandleFunc("POST /v1/local/cp/{app}/{n}", execApp, files.postLocalCp)
}

func (s *Server) routeDebug(cfg *Config, to *dispatcher) {
	report := &debugAPI{cfg: cfg, to: to}
	s.mux.HandleFunc("GET /v1/debug", asAdmin, to.here(report.getHosts))
	s.mux.HandleFunc("GET /v1/debug/{host}", asAdmin, report.getHost)
}

func (s *Server) routePackages(cfg *Config, to *dispatcher) *packagesAPI {
	uploads := make(chan struct{}, maxUploads)
	pkgs := &packagesAPI{
		self: cfg.Mesh.Self, pool: cfg.Mesh.Pool, links: cfg.Mesh.Links, raft: cfg.Mesh.Raft, leader: cfg.Leader, artifacts: cfg.Artifacts,
		packages: cfg.Packages, uploads: uploads, log: cfg.Logger, reads: make(chan struct{}, maxReads),
	}
	s.mux.HandleFunc("GET /v1/artifacts", readAny, to.atLeader(pkgs.getArtifacts))
	s.mux.HandleFunc("GET /v1/artifacts/earlier", readMesh, to.atLeader(pkgs.getEarlier))
	s.mux.HandleFunc("POST /v1/artifacts/prune", writeMesh, to.atLeader(pkgs.postPrune))
	s.mux.HandleFunc("POST /v1/local/artifacts/prune", asHost, to.here(pkgs.postLocalPrune))
	s.mux.HandleFunc("PUT /v1/artifacts/{digest}", writeAny, pkgs.putArtifact)
	s.mux.HandleFunc("GET /v1/artifacts/{digest}", readAny, pkgs.getArtifact)
	s.mux.HandleFunc("GET /v1/artifacts/{digest}/files", readAny, to.here(pkgs.getFiles))
	s.mux.HandleFunc("DELETE /v1/artifacts/{digest}", writeMesh, to.atLeader(pkgs.deleteArtifact))
	s.mux.HandleFunc("POST /v1/artifacts/{digest}/spread", writeAny, to.here(pkgs.postSpread))
	s.mux.HandleFunc("GET /v1/local/artifacts", readMesh, to.here(pkgs.getLocalArtifacts))
	s.mux.HandleFunc("GET /v1/local/artifacts/{digest}", readMesh, to.here(pkgs.getLocalArtifact))
	s.mux.HandleFunc("DELETE /v1/local/artifacts/{digest}", asHost, to.here(pkgs.deleteLocalArtifact))
	s.mux.HandleFunc("POST /v1/local/artifacts/{digest}/fetch", asAgent, to.here(pkgs.postFetch))

	images := &imagesAPI{raft: cfg.Mesh.Raft, leader: cfg.Leader, store: cfg.Artifacts.Images, packages: cfg.Packages, checks: make(chan struct{}, 1)}
	s.mux.HandleFunc("GET /v1/images", readAny, to.atLeader(images.getImages))
	s.mux.HandleFunc("POST /v1/images", writeAny, to.atLeader(images.postImage))
	s.mux.HandleFunc("DELETE /v1/images/{name}", writeAny, to.atLeader(images.deleteImage))
	s.mux.HandleFunc("GET /v1/images/{digest}", readAny, to.here(images.getImage))
	s.mux.HandleFunc("POST /v1/images/{digest}/check", writeAny, to.here(images.postCheck))

	signing := &signingAPI{
		self: cfg.Mesh.Self, raft: cfg.Mesh.Raft, artifacts: cfg.Artifacts, packages: cfg.Packages, uploads: uploads,
		log: cfg.Logger,
	}
	s.mux.HandleFunc("POST /v1/artifacts/{digest}/signatures", writeAny, to.atLeader(signing.postSignature))
	s.mux.HandleFunc("GET /v1/signing", readAny, to.atLeader(signing.getSigning))
	s.mux.HandleFunc("POST /v1/signing", asAdmin, to.atLeader(signing.postSigning))
	s.mux.HandleFunc("POST /v1/signing/keys", asAdmin, to.atLeader(signing.postSigningKey))
	s.mux.HandleFunc("DELETE /v1/signing/keys/{name}", asAdmin, to.atLeader(signing.deleteSigningKey))
	return pkgs
}
