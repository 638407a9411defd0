package server

import (
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/internal/lib/overload"
)

func (s *Server) addLiveProgramRoutes(cfg *Config, dispatch *dispatcher, view *leaderView) *liveProgramsAPI {
	live := &liveProgramsAPI{raft: cfg.Mesh.Raft, view: view, runner: cfg.Programs}
	s.mux.HandleFunc("GET /v1/live", readAny, dispatch.atLeader(live.getPrograms))
	s.mux.HandleFunc("GET /v1/live/{set}", readAny, dispatch.atLeader(live.getProgram))
	s.mux.HandleFunc("POST /v1/live/{set}", writeAny, dispatch.atLeader(live.postProgram))
	s.mux.HandleFunc("DELETE /v1/live/{set}", writeAny, dispatch.atLeader(live.operationHandler(state.ProgramDelete)))
	s.mux.HandleFunc("POST /v1/live/{set}/pause", writeAny, dispatch.atLeader(live.operationHandler(state.ProgramPause)))
	s.mux.HandleFunc("POST /v1/live/{set}/resume", writeAny, dispatch.atLeader(live.operationHandler(state.ProgramResume)))
	s.mux.HandleFunc("POST /v1/live/{set}/approve", writeAny, dispatch.atLeader(live.postApprovePendingChange))
	s.mux.HandleFunc("GET /v1/live/{set}/runs/{run}", readAny, dispatch.atLeader(live.getRun))
	s.mux.HandleFunc("POST /v1/live/{set}/runs/{run}/replay", readAny, dispatch.atLeader(live.postReplayRecordedRun))
	s.mux.HandleFunc("POST /v1/live-plan", readAny, dispatch.atLeader(live.postPlan))
	s.mux.HandleFunc("POST /v1/measure", readAny, dispatch.atLeader(live.postCollectMetrics))
	return live
}

func (s *Server) addAppRoutes(cfg *Config, dispatch *dispatcher, view *leaderView, pkgs *packagesAPI, live *liveProgramsAPI) {
	trials := &trialsAPI{self: cfg.Mesh.Self, pool: cfg.Mesh.Pool, connections: cfg.Mesh.Links, raft: cfg.Mesh.Raft, reflexes: cfg.Reflexes}
	apps := &appsAPI{self: cfg.Mesh.Self, raft: cfg.Mesh.Raft, view: view, packages: pkgs, backups: cfg.Backups, secrets: newSecretsAPI(cfg), trials: trials}
	s.mux.HandleFunc("POST /v1/apply", writeAny, dispatch.atLeader(apps.postApply))
	s.mux.HandleFunc("POST /v1/batch", writeAny, dispatch.atLeader(apps.postBatch))
	s.mux.HandleFunc("POST /v1/plan", readAny, dispatch.atLeader(apps.postPlan))
	s.mux.HandleFunc("GET /v1/intents", readAny, s.stale.atLeaderOrStale(apps.getIntents, s.stale.getIntents))
	s.mux.HandleFunc("GET /v1/sets", readAny, s.stale.atLeaderOrStale(apps.getAppSets, s.stale.getAppSets))
	s.mux.HandleFunc("DELETE /v1/apps/{app}", writeApp, dispatch.atLeader(apps.deleteApp))
	s.mux.HandleFunc("DELETE /v1/ingress", writeMesh, dispatch.atLeader(apps.deleteIngress))
	s.mux.HandleFunc("GET /v1/apps/{app}/history", readApp, dispatch.atLeader(apps.getHistory))
	s.mux.HandleFunc("POST /v1/apps/{app}/rollback", writeApp, dispatch.atLeader(apps.postRollback))
	s.mux.HandleFunc("POST /v1/apps/{app}/move", writeApp, dispatch.atLeader(apps.postMove))
	s.mux.HandleFunc("POST /v1/apps/{app}/recover", writeApp, dispatch.atLeader(apps.postRecover))
	s.mux.HandleFunc("POST /v1/apps/{app}/backup", writeApp, dispatch.atLeader(apps.postBackup))
	s.mux.HandleFunc("POST /v1/apps/{app}/verify", writeApp, dispatch.atLeader(apps.postVerifyBackup))
	s.mux.HandleFunc("POST /v1/one-offs/{app}", execApp, dispatch.atLeader(apps.postOneOff))
	s.mux.HandleFunc("POST /v1/secret-rollout", writeMesh, dispatch.atLeader(apps.postSecretRollout))
	s.mux.HandleFunc("POST /v1/apps/{app}/scale", writeApp, dispatch.atLeader(apps.postScale))
	s.mux.HandleFunc("POST /v1/apps/{app}/{verb}", writeApp, dispatch.atLeader(apps.postAppAction))

	kept := &keptDataAPI{view: view, connections: cfg.Mesh.Links, data: cfg.Data}
	s.mux.HandleFunc("GET /v1/kept", readAny, dispatch.atLeader(kept.getKeptData))
	s.mux.HandleFunc("DELETE /v1/kept/{id}", writeMesh, dispatch.atLeader(kept.deleteKeptData))
	s.mux.HandleFunc("DELETE /v1/local/kept/{id}", asAgent, dispatch.onThisHost(kept.deleteLocalKeptData))

	status := &statusAPI{
		self: cfg.Mesh.Self, pool: cfg.Mesh.Pool, connections: cfg.Mesh.Links, raft: cfg.Mesh.Raft,
		leader: cfg.Leader, reports: cfg.Reports, view: view, live: live, vault: cfg.Vault,
	}
	s.status = status
	s.mux.HandleFunc("GET /v1/status", readAny, s.stale.atLeaderOrStale(status.getStatus, s.stale.getStatus))
	s.mux.HandleFunc("GET /v1/endpoints/{app}", readApp, dispatch.atLeader(status.getEndpoints))

	rules := &reflexesAPI{self: cfg.Mesh.Self, raft: cfg.Mesh.Raft, leader: cfg.Leader, reflexes: cfg.Reflexes}
	s.mux.HandleFunc("GET /v1/reflexes", readAny, dispatch.atLeader(rules.getReflexRules))
	s.mux.HandleFunc("POST /v1/reflexes/try", readMesh, dispatch.atLeader(trials.postTrial))
	s.mux.HandleFunc("POST /v1/local/reflexes/try", asAgent, dispatch.onThisHost(trials.postLocalTrial))
	s.mux.HandleFunc("DELETE /v1/reflexes/{name}", writeMesh, dispatch.atLeader(rules.deleteReflex))
	s.mux.HandleFunc("DELETE /v1/senses/{name}", writeMesh, dispatch.atLeader(rules.deleteSenseDeclaration))
	s.mux.HandleFunc("GET /v1/local/reflexes", readAny, dispatch.onThisHost(rules.getLocalReflexes))
	s.mux.HandleFunc("GET /v1/local/reflexes/vars", readMesh, dispatch.onThisHost(rules.getLocalRuleVariables))
	s.mux.HandleFunc("POST /v1/local/reflexes/mute", atSocket, dispatch.onThisHost(rules.postMute))
	s.mux.HandleFunc("POST /v1/local/reflexes/reset", atSocket, dispatch.onThisHost(rules.postReset))
}

func (s *Server) addBackupTargetRoutes(cfg *Config, dispatch *dispatcher) {
	targets := &backupTargetsAPI{raft: cfg.Mesh.Raft, backups: cfg.Backups}
	s.mux.HandleFunc("GET /v1/backups", readAny, dispatch.atLeader(targets.getBackups))
	s.mux.HandleFunc("POST /v1/backup-targets/{name}/check", writeMesh, dispatch.atLeader(targets.postIntegrityCheck))
	s.mux.HandleFunc("GET /v1/backup-targets/{name}/check", readMesh, dispatch.atLeader(targets.getIntegrityCheck))
	s.mux.HandleFunc("POST /v1/backup-targets/{name}/mesh", writeMesh, dispatch.atLeader(targets.postMeshBackup))
	s.mux.HandleFunc("POST /v1/backup-targets/{name}/init", writeMesh, dispatch.atLeader(targets.postInitRepository))
	s.mux.HandleFunc("DELETE /v1/backup-targets/{name}", writeMesh, dispatch.atLeader(targets.deleteTarget))
}

func (s *Server) addNotificationRoutes(cfg *Config, dispatch *dispatcher) {
	notifies := &notifyAPI{raft: cfg.Mesh.Raft, test: cfg.TestNotify}
	s.mux.HandleFunc("POST /v1/notifies/{name}/test", writeMesh, dispatch.atLeader(notifies.postTest))
	s.mux.HandleFunc("DELETE /v1/notifies/{name}", writeMesh, dispatch.atLeader(notifies.deleteNotify))
}

func (s *Server) addSecretRoutes(cfg *Config, dispatch *dispatcher) *secretsAPI {
	secrets := newSecretsAPI(cfg)
	s.mux.HandleFunc("GET /v1/secrets", readAny, dispatch.atLeader(secrets.getSecrets))
	s.mux.HandleFunc("POST /v1/secrets/{name}", writeMesh, dispatch.atLeader(secrets.postSecret))
	s.mux.HandleFunc("DELETE /v1/secrets/{name}", writeMesh, dispatch.atLeader(secrets.deleteSecret))
	s.mux.HandleFunc("POST /v1/secret-values", asAgent, dispatch.onThisHost(secrets.postValues))
	s.mux.HandleFunc("POST /v1/secret-keys", asAgent, dispatch.onThisHost(secrets.postKeys))
	s.mux.HandleFunc("POST /v1/secret-keys/fetch", asAgent, dispatch.onThisHost(secrets.postFetchKeys))
	certificates := &certificatesAPI{raft: cfg.Mesh.Raft}
	s.mux.HandleFunc("GET /v1/ca", readAny, dispatch.atLeader(certificates.getCA))
	s.mux.HandleFunc("POST /v1/certificates/renew", writeMesh, dispatch.atLeader(certificates.postRenew))
	return secrets
}

func (s *Server) addMeshRoutes(cfg *Config, dispatch *dispatcher, view *leaderView, secrets *secretsAPI, live *liveProgramsAPI) {
	settings := &meshAPI{
		self: cfg.Mesh.Self, pool: cfg.Mesh.Pool, raft: cfg.Mesh.Raft, router: cfg.Mesh.Router, host: cfg.Host, leader: cfg.Leader, freeze: cfg.Freeze,
		view: view, secrets: secrets, live: live, backups: cfg.Backups, log: cfg.Logger, certLife: cfg.CertificateLife,
	}
	s.mesh = settings
	s.mux.HandleFunc("GET /v1/mesh", readAny, s.stale.atLeaderOrStale(settings.getMesh, s.stale.getMesh))
	s.mux.HandleFunc("POST /v1/mesh", writeMesh, dispatch.atLeader(settings.postMesh))
	s.mux.HandleFunc("GET /v1/peers", readAny, s.stale.atLeaderOrStale(settings.getPeers, s.stale.getPeers))
	s.mux.HandleFunc("GET /v1/snapshot", writeMesh, s.stale.atLeaderOrStale(settings.getSnapshot, s.stale.getSnapshot))
	s.mux.HandleFunc("GET /v1/snapshot/keys", readKeys, dispatch.onThisHost(settings.getKeys))
	s.mux.HandleFunc("POST /v1/restore", writeMesh, dispatch.atLeader(settings.postRestore))
	s.mux.HandleFunc("POST /v1/enrol", asAgent, dispatch.atLeader(settings.postEnrol))

	recovery := &quorumAPI{recoverer: cfg.Quorum, connections: cfg.Mesh.Links, dispatcher: dispatch}
	s.mux.HandleFunc("POST /v1/recover", asAdmin, recovery.postRecover)
	s.mux.HandleFunc("GET /v1/local/survey", asAgent, dispatch.onThisHost(recovery.getRecoverySurvey))

	tokens := &tokensAPI{raft: cfg.Mesh.Raft}
	s.mux.HandleFunc("POST /v1/tokens", asMember, dispatch.atLeader(tokens.postToken))
	s.mux.HandleFunc("GET /v1/tokens", asAdmin, dispatch.atLeader(tokens.getTokens))
	s.mux.HandleFunc("DELETE /v1/tokens/{id}", asAdmin, dispatch.atLeader(tokens.deleteToken))
	s.mux.HandleFunc("GET /v1/operators/{id}", readAny, dispatch.atLeader(s.mux.operators.getOperator))

	hosts := &hostsAPI{
		self: cfg.Mesh.Self, pool: cfg.Mesh.Pool, raft: cfg.Mesh.Raft, leader: cfg.Leader, reports: cfg.Reports, view: view,
	}
	s.hosts = hosts
	s.mux.HandleFunc("GET /v1/hosts", readAny, s.stale.atLeaderOrStale(hosts.getHosts, s.stale.getHosts))
	s.mux.HandleFunc("POST /v1/hosts/{host}/drain", writeMesh, dispatch.atLeader(hosts.postDrain))
	s.mux.HandleFunc("POST /v1/hosts/{host}/undrain", writeMesh, dispatch.atLeader(hosts.postDrain))
	s.mux.HandleFunc("DELETE /v1/host-blocks/{name}", asAdmin, dispatch.atLeader(hosts.deleteHostSettings))
	s.mux.HandleFunc("POST /v1/hosts/{host}/remove", writeMesh, dispatch.atLeader(hosts.postRemove))
	s.mux.HandleFunc("POST /v1/hosts/{host}/retire", asAgent, dispatch.onThisHost(hosts.postRetire))

	maintenance := &maintenanceAPI{raft: cfg.Mesh.Raft, leader: cfg.Leader, view: view}
	s.mux.HandleFunc("GET /v1/maintenance", readMesh, dispatch.atLeader(maintenance.getMaintenance))
	s.mux.HandleFunc("POST /v1/maintenance", asAdmin, dispatch.atLeader(maintenance.postMaintenance))
	s.mux.HandleFunc("POST /v1/maintenance/cancel", asAdmin, dispatch.atLeader(maintenance.postCancel))

	rotation := &keysAPI{pool: cfg.Mesh.Pool, raft: cfg.Mesh.Raft, reports: cfg.Reports}
	s.mux.HandleFunc("GET /v1/keys", readMesh, dispatch.atLeader(rotation.getKeyStatus))
	s.mux.HandleFunc("POST /v1/keys/rotate", asAdmin, dispatch.atLeader(rotation.postRotate))

	freezes := &freezeAPI{self: cfg.Mesh.Self, raft: cfg.Mesh.Raft, leader: cfg.Leader, freeze: cfg.Freeze, log: cfg.Logger}
	s.mux.HandleFunc("POST /v1/thaw", writeMesh, dispatch.atLeader(freezes.postThaw))
	s.mux.HandleFunc("POST /v1/freeze", writeMesh, dispatch.onThisHost(freezes.postFreeze))
	s.mux.HandleFunc("GET /v1/local/freeze", readAny, dispatch.onThisHost(freezes.getLocalFreeze))
}

func (s *Server) addHostRoutes(cfg *Config, dispatch *dispatcher) {
	local := &localAPI{
		self: cfg.Mesh.Self, pool: cfg.Mesh.Pool, host: cfg.Host, warnings: cfg.Notes, assignments: cfg.Assignments,
		copies: cfg.Copies, targets: cfg.Targets, router: cfg.Mesh.Router, connections: cfg.Mesh.Links,
	}
	s.mux.HandleFunc("POST /v1/init", asMember, dispatch.onThisHost(local.refuseInitOrJoin))
	s.mux.HandleFunc("POST /v1/join", asMember, dispatch.onThisHost(local.postJoin))
	s.mux.HandleFunc("GET /v1/version", readAny, dispatch.onThisHost(local.getVersion))
	s.mux.HandleFunc("GET /v1/nats", readAny, dispatch.onThisHost(local.getNATS))
	s.mux.HandleFunc("POST /v1/leave", atSocket, dispatch.onThisHost(local.postLeave))
	s.mux.HandleFunc("GET /v1/local/status", readAny, dispatch.onThisHost(local.getLocalStatus))
	s.mux.HandleFunc("GET /v1/local/hosts", readAny, dispatch.onThisHost(local.getLocalHosts))
	s.mux.HandleFunc("GET /v1/prometheus", readMesh, dispatch.onThisHost(local.getPrometheusTargets))
	s.mux.HandleFunc("GET /v1/local/reach", readMesh, dispatch.onThisHost(local.getUnreachablePorts))
	s.mux.HandleFunc("POST /v1/local/apps/{app}/{verb}", atSocket, dispatch.onThisHost(local.postLocalAppAction))

	usage := &usageAPI{self: cfg.Mesh.Self, pool: cfg.Mesh.Pool, connections: cfg.Mesh.Links, copies: cfg.Copies, usage: cfg.Usage, traffic: cfg.Traffic}
	s.mux.HandleFunc("GET /v1/usage", readAny, usage.getUsage)
	s.mux.HandleFunc("GET /v1/local/usage", readAny, dispatch.onThisHost(usage.getLocalUsage))
	samples := &samplesAPI{host: cfg.Mesh.Self.Name, sample: cfg.Sample}
	s.mux.HandleFunc("POST /v1/local/samples", asAgent, dispatch.onThisHost(samples.postSamples))
	inspect := &inspectAPI{inspect: cfg.Inspect}
	s.mux.HandleFunc("POST /v1/local/inspect", asAgent, dispatch.onThisHost(inspect.postInspect))

	agents := &agentsAPI{
		self: cfg.Mesh.Self, pool: cfg.Mesh.Pool, connections: cfg.Mesh.Links, raft: cfg.Mesh.Raft, host: cfg.Host, leader: cfg.Leader,
		reports: cfg.Reports, grants: cfg.Grants, assignmentWatcher: cfg.Waits, data: cfg.Data,
		mirrors: cfg.Mirrors, access: s.access, log: cfg.Logger, neverVoter: cfg.NeverVoter, serve: cfg.Serve,
	}
	s.mux.HandleFunc("POST /v1/local/data/{id}/{what}", asAgent, agents.serveCopyData)
	s.mux.HandleFunc("POST /v1/local/mirrors/{app}/{id}", asAgent, agents.serveMirror)
	s.mux.HandleFunc("POST /v1/report", asAgent, dispatch.onThisHost(agents.postReport))
	s.mux.HandleFunc("POST /v1/report/changes", asAgent, dispatch.onThisHost(agents.postReportChanges))
	s.mux.HandleFunc("POST /v1/duplicate", asAgent, dispatch.onThisHost(agents.postDuplicateName))
	s.mux.HandleFunc("POST /v1/lease", asAgent, dispatch.atLeader(agents.postLeaseRenewal))
	s.mux.HandleFunc("POST /v1/permit", asAgent, dispatch.atLeader(agents.postActionPermission))
	s.mux.HandleFunc("POST /v1/one-off-ends", asAgent, dispatch.atLeader(agents.postEndOneOff))
	s.mux.HandleFunc("GET /v1/slice", asAgent, dispatch.onThisHost(withPacing(agents.getAssignments, overload.RunnableGoroutines)))
	s.mux.HandleFunc("POST /v1/voter", asAgent, dispatch.onThisHost(agents.postStartOrStopRaft))
}

func (s *Server) addServiceRoutes(cfg *Config, dispatch *dispatcher) {
	services := &servicesAPI{pool: cfg.Mesh.Pool, dialer: cfg.Dialer, names: cfg.Names, services: cfg.Services}
	s.mux.HandleFunc("GET /v1/names", readMesh, dispatch.atLeader(withPacing(services.getNamesTable, overload.RunnableGoroutines)))
	s.mux.HandleFunc("GET /v1/local/services", readMesh, dispatch.onThisHost(services.getLocalServices))
	s.mux.HandleFunc("GET /v1/local/endpoints/{app}", readApp, dispatch.onThisHost(services.getLocalEndpoints))
	s.mux.HandleFunc("POST /v1/try", asAgent, dispatch.onThisHost(services.postProbePorts))
	s.mux.HandleFunc("POST /v1/try/link", asAgent, dispatch.onThisHost(services.postProbeOverlayLink))
}

func (s *Server) addStreamRoutes(cfg *Config, dispatch *dispatcher) {
	recorded := &eventsAPI{pool: cfg.Mesh.Pool, connections: cfg.Mesh.Links, recorder: cfg.Recorder, stream: cfg.Stream, log: cfg.Logger}
	s.mux.HandleFunc("GET /v1/events", readAny, recorded.getEvents)
	s.mux.HandleFunc("GET /v1/local/events", readAny, recorded.getLocalEvents)
	emitter := &emitAPI{host: cfg.Mesh.Self.Name, recorder: cfg.Recorder}
	s.mux.HandleFunc("POST /v1/local/events", writeMesh, dispatch.onThisHost(emitter.postUserEvent))
	s.mux.HandleFunc("GET /v1/why/{name}", readApp, dispatch.onThisHost(recorded.getEventCauseChain))
	s.mux.HandleFunc("GET /v1/local/why", readMesh, dispatch.onThisHost(recorded.getLocalEventSearch))

	logs := &outputAPI{
		self: cfg.Mesh.Self, pool: cfg.Mesh.Pool, connections: cfg.Mesh.Links, copies: cfg.Copies,
		outputs: cfg.Outputs, redact: cfg.Redact, emit: cfg.Emit, log: cfg.Logger,
	}
	s.mux.HandleFunc("GET /v1/logs/{app}", readApp, logs.getLogs)
	s.mux.HandleFunc("GET /v1/local/logs/{app}", readApp, logs.getLocalAppLogs)
	s.mux.HandleFunc("GET /v1/local/logs/{app}/{n}", readApp, logs.getLocalLogs)
	s.mux.HandleFunc("GET /v1/runs/{app}", readApp, logs.getRuns)
	s.mux.HandleFunc("GET /v1/local/runs/{app}", readApp, logs.getLocalRuns)
	s.mux.HandleFunc("POST /v1/exec/{app}", execApp, logs.postExec)
	s.mux.HandleFunc("POST /v1/local/exec/{app}/{n}", execApp, logs.postLocalExec)
	s.mux.HandleFunc("POST /v1/one-offs/{app}/{host}/{id}", execApp, logs.postRunOneOff)
	s.mux.HandleFunc("POST /v1/local/one-offs/{app}/{id}", execApp, logs.postLocalRunOneOff)

	files := &volumeFilesAPI{outputAPI: logs, data: cfg.Data}
	s.mux.HandleFunc("POST /v1/cp/{app}", execApp, files.postCp)
	s.mux.HandleFunc("POST /v1/local/cp/{app}/{n}", execApp, files.postLocalCp)

	saved := &backupFilesAPI{outputAPI: logs, apps: &appsAPI{raft: cfg.Mesh.Raft, backups: cfg.Backups}}
	s.mux.HandleFunc("POST /v1/backup-files/{app}/{host}", execApp, saved.postFiles)
	s.mux.HandleFunc("POST /v1/local/backup-files/{app}", execApp, saved.postLocalFiles)
}

func (s *Server) addDebugRoutes(cfg *Config, dispatch *dispatcher) {
	report := &debugAPI{cfg: cfg, dispatcher: dispatch}
	s.mux.HandleFunc("GET /v1/debug", asAdmin, dispatch.onThisHost(report.getHosts))
	s.mux.HandleFunc("GET /v1/debug/{host}", asAdmin, report.getHost)
}

func (s *Server) addPackageRoutes(cfg *Config, dispatch *dispatcher) *packagesAPI {
	uploads := make(chan struct{}, maxUploads)
	pkgs := &packagesAPI{
		self: cfg.Mesh.Self, pool: cfg.Mesh.Pool, connections: cfg.Mesh.Links, raft: cfg.Mesh.Raft, leader: cfg.Leader, artifacts: cfg.Artifacts,
		packages: cfg.Packages, uploads: uploads, log: cfg.Logger, reads: make(chan struct{}, maxReads),
	}
	s.mux.HandleFunc("GET /v1/artifacts", readAny, dispatch.atLeader(pkgs.getArtifacts))
	s.mux.HandleFunc("GET /v1/artifacts/earlier", readMesh, dispatch.atLeader(pkgs.getEarlierVersionPackages))
	s.mux.HandleFunc("POST /v1/artifacts/prune", writeMesh, dispatch.atLeader(pkgs.postPrune))
	s.mux.HandleFunc("POST /v1/local/artifacts/prune", asHost, dispatch.onThisHost(pkgs.postLocalPrune))
	s.mux.HandleFunc("PUT /v1/artifacts/{digest}", writeAny, pkgs.putArtifact)
	s.mux.HandleFunc("GET /v1/artifacts/{digest}", readAny, pkgs.getArtifact)
	s.mux.HandleFunc("GET /v1/artifacts/{digest}/files", readAny, dispatch.onThisHost(pkgs.getFiles))
	s.mux.HandleFunc("DELETE /v1/artifacts/{digest}", writeMesh, dispatch.atLeader(pkgs.deleteArtifact))
	s.mux.HandleFunc("POST /v1/artifacts/{digest}/spread", writeAny, dispatch.onThisHost(pkgs.postReplicatePackage))
	s.mux.HandleFunc("GET /v1/local/artifacts", readMesh, dispatch.onThisHost(pkgs.getLocalArtifacts))
	s.mux.HandleFunc("GET /v1/local/artifacts/{digest}", readMesh, dispatch.onThisHost(pkgs.getLocalArtifact))
	s.mux.HandleFunc("DELETE /v1/local/artifacts/{digest}", asHost, dispatch.onThisHost(pkgs.deleteLocalArtifact))
	s.mux.HandleFunc("POST /v1/local/artifacts/{digest}/fetch", asAgent, dispatch.onThisHost(pkgs.postFetch))

	images := &imagesAPI{raft: cfg.Mesh.Raft, leader: cfg.Leader, store: cfg.Artifacts.Images, packages: cfg.Packages, checks: make(chan struct{}, 1)}
	s.mux.HandleFunc("GET /v1/images", readAny, dispatch.atLeader(images.getImages))
	s.mux.HandleFunc("POST /v1/images", writeAny, dispatch.atLeader(images.postImage))
	s.mux.HandleFunc("DELETE /v1/images/{name}", writeAny, dispatch.atLeader(images.deleteImage))
	s.mux.HandleFunc("GET /v1/images/{digest}", readAny, dispatch.onThisHost(images.getImage))
	s.mux.HandleFunc("POST /v1/images/{digest}/check", writeAny, dispatch.onThisHost(images.postCheck))

	signing := &signingAPI{
		self: cfg.Mesh.Self, raft: cfg.Mesh.Raft, artifacts: cfg.Artifacts, packages: cfg.Packages, uploads: uploads,
		log: cfg.Logger,
	}
	s.mux.HandleFunc("POST /v1/artifacts/{digest}/signatures", writeAny, dispatch.atLeader(signing.postSignature))
	s.mux.HandleFunc("GET /v1/signing", readAny, dispatch.atLeader(signing.getSigning))
	s.mux.HandleFunc("POST /v1/signing", asAdmin, dispatch.atLeader(signing.postSigning))
	s.mux.HandleFunc("POST /v1/signing/keys", asAdmin, dispatch.atLeader(signing.postSigningKey))
	s.mux.HandleFunc("DELETE /v1/signing/keys/{name}", asAdmin, dispatch.atLeader(signing.deleteSigningKey))
	return pkgs
}
