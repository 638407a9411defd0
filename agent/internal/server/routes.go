package server

import (
	"github.com/ganglion-mesh/ganglion/agent/internal/control"
	"github.com/ganglion-mesh/ganglion/agent/internal/rights"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/internal/lib/overload"
)

func (s *Server) addLiveProgramRoutes() {
	s.HandleFunc("GET /v1/live", s.atLeader(control.ListPrograms.Bind(noInput)))
	s.HandleFunc("GET /v1/live/{set}", s.atLeader(control.GetProgram.Bind(pathName)))
	s.HandleFunc("POST /v1/live/{set}", s.atLeader(control.PutProgram.Bind(nameAndBody)))
	s.HandleFunc("DELETE /v1/live/{set}", s.atLeader(control.SetProgram.Bind(programOp(state.ProgramDelete))))
	s.HandleFunc("POST /v1/live/{set}/pause", s.atLeader(control.SetProgram.Bind(programOp(state.ProgramPause))))
	s.HandleFunc("POST /v1/live/{set}/resume", s.atLeader(control.SetProgram.Bind(programOp(state.ProgramResume))))
	s.HandleFunc("POST /v1/live/{set}/approve", s.atLeader(control.ApproveProgramChange.Bind(nameAndBody)))
	s.HandleFunc("GET /v1/live/{set}/runs/{run}", s.atLeader(control.GetProgramRun.Bind(programRun)))
	s.HandleFunc("POST /v1/live/{set}/runs/{run}/replay", s.atLeader(control.ReplayProgramRun.Bind(programRun)))
	s.HandleFunc("POST /v1/live-plan", s.atLeader(control.PlanProgram.Bind(jsonBody)))
	s.HandleFunc("POST /v1/measure", s.atLeader(control.CollectMetrics.Bind(jsonBody)))
}

func (s *Server) addAppRoutes() {
	s.HandleFunc("POST /v1/apply", s.atLeader(control.Apply.Bind(jsonBody)))
	s.HandleFunc("POST /v1/batch", s.atLeader(control.Batch.Bind(jsonBody)))
	s.HandleFunc("POST /v1/plan", s.atLeader(control.Plan.Bind(jsonBody)))
	s.HandleFunc("GET /v1/intents", s.atLeaderOrStale(control.GetIntents.Bind(intentsQuery), control.GetStaleIntents.Bind(intentsQuery)))
	s.HandleFunc("GET /v1/sets", s.atLeaderOrStale(control.GetSets.Bind(setsQuery), control.GetStaleSets.Bind(queryText("name"))))
	s.HandleFunc("DELETE /v1/apps/{app}", s.atLeader(control.DeleteApp.Bind(pathName)))
	s.HandleFunc("DELETE /v1/ingress", s.atLeader(control.DeleteIngress.Bind(noInput)))
	s.HandleFunc("GET /v1/apps/{app}/history", s.atLeader(control.GetHistory.Bind(pathName)))
	s.HandleFunc("POST /v1/apps/{app}/rollback", s.atLeader(control.Rollback.Bind(nameAndBody)))
	s.HandleFunc("POST /v1/apps/{app}/move", s.atLeader(control.MoveCopy.Bind(copiesAndBody)))
	s.HandleFunc("POST /v1/apps/{app}/recover", s.atLeader(control.RecoverCopy.Bind(copiesAndBody)))
	s.HandleFunc("POST /v1/apps/{app}/backup", s.atLeader(control.BackUpCopies.Bind(appCopies)))
	s.HandleFunc("POST /v1/apps/{app}/verify", s.atLeader(control.VerifyBackups.Bind(appCopies)))
	s.HandleFunc("POST /v1/one-offs/{app}", s.atLeader(control.BeginOneOff.Bind(appCopies)))
	s.HandleFunc("POST /v1/secret-rollout", s.atLeader(control.RollOutSecrets.Bind(jsonBody)))
	s.HandleFunc("POST /v1/apps/{app}/scale", s.atLeader(control.Scale.Bind(nameAndBody)))
	s.HandleFunc("POST /v1/apps/{app}/{verb}", s.atLeader(control.ActOnApp.Bind(appAction)))

	s.HandleFunc("GET /v1/sets/{set}/releases", s.atLeader(control.ListReleases.Bind(pathName)))
	s.HandleFunc("GET /v1/sets/{set}/releases/{number}", s.atLeader(control.GetRelease.Bind(releaseQuery)))
	s.HandleFunc("POST /v1/sets/{set}/rollback", s.atLeader(control.RollbackSet.Bind(nameAndOptionalBody)))
	s.HandleFunc("POST /v1/sets/{set}/move", s.atLeader(control.MoveSet.Bind(nameAndBody)))
	s.HandleFunc("POST /v1/sets/{set}/recover", s.atLeader(control.RecoverSet.Bind(nameAndBody)))

	s.HandleFunc("GET /v1/kept", s.atLeader(control.ListKeptData.Bind(noInput)))
	s.HandleFunc("DELETE /v1/kept/{id}", s.atLeader(control.DeleteKeptData.Bind(pathName)))
	s.HandleFunc("DELETE /v1/local/kept/{id}", s.onThisHost(control.DeleteLocalKeptData.Bind(pathName)))

	s.HandleFunc("GET /v1/status", s.atLeaderOrStale(status(control.GetStatus), status(control.GetStaleStatus)))
	s.HandleFunc("GET /v1/endpoints/{app}", s.atLeader(control.ListEndpoints.Bind(endpointsQuery)))

	s.HandleFunc("GET /v1/reflexes", s.atLeader(control.ListReflexes.Bind(noInput)))
	s.HandleFunc("GET /v1/reflexes/hosts", s.onThisHost(control.ListReflexesOfHosts.Bind(queryText("name"))))
	s.HandleFunc("POST /v1/reflexes/try", s.atLeader(control.TryReflexes.Bind(jsonBody)))
	s.HandleFunc("POST /v1/local/reflexes/try", s.onThisHost(control.TryLocalReflexes.Bind(agentBody)))
	s.HandleFunc("DELETE /v1/reflexes/{name}", s.atLeader(control.DeleteReflex.Bind(pathName)))
	s.HandleFunc("DELETE /v1/senses/{name}", s.atLeader(control.DeleteSense.Bind(pathName)))
	s.HandleFunc("GET /v1/local/reflexes", s.onThisHost(control.ListLocalReflexes.Bind(queryText("name"))))
	s.HandleFunc("GET /v1/local/reflexes/vars", s.onThisHost(control.ListReflexVariables.Bind(noInput)))
	s.HandleFunc("POST /v1/local/reflexes/mute", s.onThisHost(control.MuteReflexes.Bind(jsonBody)))
	s.HandleFunc("POST /v1/local/reflexes/reset", s.onThisHost(control.ResetReflex.Bind(jsonBody)))
}

func (s *Server) addBackupTargetRoutes() {
	s.HandleFunc("GET /v1/backups", s.atLeader(control.ListBackups.Bind(backupQuery)))
	s.HandleFunc("POST /v1/backup-targets/{name}/check", s.atLeader(control.CheckBackupTarget.Bind(nameAndOptionalBody)))
	s.HandleFunc("GET /v1/backup-targets/{name}/check", s.atLeader(control.GetBackupTargetCheck.Bind(pathName)))
	s.HandleFunc("POST /v1/backup-targets/{name}/mesh", s.atLeader(control.BackUpMesh.Bind(pathName)))
	s.HandleFunc("POST /v1/backup-targets/{name}/init", s.atLeader(control.InitBackupTarget.Bind(pathName)))
	s.HandleFunc("DELETE /v1/backup-targets/{name}", s.atLeader(control.DeleteBackupTarget.Bind(pathName)))
}

func (s *Server) addNotificationRoutes() {
	s.HandleFunc("POST /v1/notifies/{name}/test", s.atLeader(control.TestNotify.Bind(pathName)))
	s.HandleFunc("DELETE /v1/notifies/{name}", s.atLeader(control.DeleteNotify.Bind(pathName)))
}

func (s *Server) addSecretRoutes() {
	s.HandleFunc("GET /v1/secrets", s.atLeader(control.ListSecrets.Bind(noInput)))
	s.HandleFunc("POST /v1/secrets/{name}", s.atLeader(control.SetSecret.Bind(secretBody)))
	s.HandleFunc("DELETE /v1/secrets/{name}", s.atLeader(control.DeleteSecret.Bind(pathName)))
	s.HandleFunc("POST /v1/secret-values", s.onThisHost(control.GetSecretValues.Bind(agentBody)))
	s.HandleFunc("POST /v1/secret-keys", s.onThisHost(control.ShareSecretKeys.Bind(agentBody)))
	s.HandleFunc("POST /v1/secret-keys/fetch", s.onThisHost(control.FetchSecretKeys.Bind(agentBody)))
	s.HandleFunc("GET /v1/ca", s.atLeader(control.GetCA.Bind(noInput)))
	s.HandleFunc("POST /v1/certificates/renew", s.atLeader(control.RenewCertificates.Bind(jsonBody)))
}

func (s *Server) addMeshRoutes() {
	s.HandleFunc("GET /v1/mesh", s.atLeaderOrStale(control.GetMesh.Bind(noInput), control.GetStaleMesh.Bind(noInput)))
	s.HandleFunc("POST /v1/mesh", s.atLeader(control.SetMesh.Bind(jsonBody)))
	s.HandleFunc("GET /v1/peers", s.atLeaderOrStale(control.ListPeers.Bind(noInput), control.ListStalePeers.Bind(noInput)))
	s.HandleFunc("GET /v1/snapshot", s.atLeaderOrStale(control.GetSnapshot.Bind(noInput), control.GetStaleSnapshot.Bind(noInput)))
	s.HandleFunc("GET /v1/snapshot/keys", s.onThisHost(control.GetMeshKeys.Bind(noInput)))
	s.HandleFunc("POST /v1/restore", s.atLeader(control.Restore.Bind(jsonBody)))
	s.HandleFunc("POST /v1/enrol", s.atLeader(control.Enrol.Bind(agentBody)))

	s.HandleFunc("POST /v1/recover", route{control.RecoverQuorum.Permission, s.postRecover})
	s.HandleFunc("GET /v1/local/survey", s.onThisHost(control.SurveyQuorum.Bind(noInput)))

	s.HandleFunc("POST /v1/tokens", s.atLeader(control.CreateToken.Bind(optionalBody)))
	s.HandleFunc("GET /v1/tokens", s.atLeader(control.ListTokens.Bind(noInput)))
	s.HandleFunc("DELETE /v1/tokens/{id}", s.atLeader(control.RevokeToken.Bind(pathName)))
	s.HandleFunc("GET /v1/operators/{id}", s.atLeader(control.GetOperator.Bind(operatorQuery)))

	s.HandleFunc("GET /v1/hosts", s.atLeaderOrStale(control.ListHosts.Bind(queryFlag("data")), control.ListStaleHosts.Bind(noInput)))
	s.HandleFunc("POST /v1/hosts/{host}/drain", s.atLeader(control.Drain.Bind(nameAndOptionalBody)))
	s.HandleFunc("POST /v1/hosts/{host}/undrain", s.atLeader(control.Undrain.Bind(nameAndOptionalBody)))
	s.HandleFunc("DELETE /v1/host-blocks/{name}", s.atLeader(control.DeleteHostBlock.Bind(pathName)))
	s.HandleFunc("POST /v1/hosts/{host}/remove", s.atLeader(control.RemoveHost.Bind(nameAndOptionalBody)))
	s.HandleFunc("POST /v1/hosts/{host}/retire", s.onThisHost(control.RetireHost.Bind(pathName)))

	s.HandleFunc("GET /v1/maintenance", s.atLeader(control.GetMaintenance.Bind(noInput)))
	s.HandleFunc("POST /v1/maintenance", s.atLeader(control.BeginMaintenance.Bind(jsonBody)))
	s.HandleFunc("POST /v1/maintenance/cancel", s.atLeader(control.CancelMaintenance.Bind(noInput)))

	s.HandleFunc("GET /v1/keys", s.atLeader(control.GetKeyStatus.Bind(noInput)))
	s.HandleFunc("POST /v1/keys/rotate", s.atLeader(control.RotateKeys.Bind(noInput)))

	s.HandleFunc("POST /v1/thaw", s.atLeader(control.Thaw.Bind(jsonBody)))
	s.HandleFunc("POST /v1/freeze", s.onThisHost(control.Freeze.Bind(jsonBody)))
	s.HandleFunc("GET /v1/local/freeze", s.onThisHost(control.GetLocalFreeze.Bind(noInput)))
}

func (s *Server) addHostRoutes() {
	s.HandleFunc("POST /v1/init", s.onThisHost(control.RefuseInit.Bind(noInput)))
	s.HandleFunc("POST /v1/join", s.onThisHost(control.FindMesh.Bind(joinBody)))
	s.HandleFunc("GET /v1/version", s.onThisHost(control.GetVersion.Bind(noInput)))
	s.HandleFunc("GET /v1/nats", route{control.GetNATS.Permission, s.getNATS})
	s.HandleFunc("POST /v1/leave", s.onThisHost(control.Leave.Bind(queryFlag("force"))))
	s.HandleFunc("GET /v1/local/status", s.onThisHost(control.GetLocalStatus.Bind(queryText("app"))))
	s.HandleFunc("GET /v1/local/hosts", s.onThisHost(control.ListLocalHosts.Bind(noInput)))
	s.HandleFunc("GET /v1/prometheus", s.onThisHost(control.ListPrometheusTargets.Bind(noInput)))
	s.HandleFunc("GET /v1/local/reach", s.onThisHost(control.GetUnreachablePorts.Bind(noInput)))
	s.HandleFunc("POST /v1/local/apps/{app}/{verb}", s.onThisHost(control.ActOnLocalCopies.Bind(appAction)))

	s.HandleFunc("GET /v1/usage", s.onThisHost(control.Bound{Permission: control.GetUsage.Permission, Call: getUsage}))
	s.HandleFunc("GET /v1/local/usage", s.onThisHost(control.GetLocalUsage.Bind(noInput)))
	s.HandleFunc("POST /v1/local/samples", s.onThisHost(control.SampleMetrics.Bind(agentBody)))
	s.HandleFunc("POST /v1/local/inspect", s.onThisHost(control.InspectHost.Bind(agentBody)))

	s.HandleFunc("POST /v1/local/data/{id}/{what}", route{rights.AsAgent | rights.WorkersAtAnyHost, s.serveCopyData})
	s.HandleFunc("POST /v1/local/mirrors/{app}/{id}", route{rights.AsAgent | rights.WorkersAtAnyHost, s.serveMirror})
	s.HandleFunc("POST /v1/report", route{control.Report.Permission, s.postReport})
	s.HandleFunc("POST /v1/report/changes", s.onThisHost(control.ReportChanges.Bind(reportChanges)))
	s.HandleFunc("POST /v1/duplicate", s.onThisHost(control.FindDuplicate.Bind(agentBody)))
	s.HandleFunc("POST /v1/lease", s.atLeader(control.RenewLeases.Bind(agentBody)))
	s.HandleFunc("POST /v1/permit", s.atLeader(control.PermitAction.Bind(agentBody)))
	s.HandleFunc("POST /v1/one-off-ends", s.atLeader(control.EndOneOff.Bind(agentBody)))
	s.HandleFunc("GET /v1/slice", s.onThisHost(withPacing(control.GetAssignments.Bind(assignmentsQuery), overload.RunnableGoroutines)))
	s.HandleFunc("POST /v1/voter", s.onThisHost(control.StartOrStopRaft.Bind(agentBody)))
}

func (s *Server) addServiceRoutes() {
	s.HandleFunc("GET /v1/names", s.atLeader(withPacing(control.GetNames.Bind(namesQuery), overload.RunnableGoroutines)))
	s.HandleFunc("GET /v1/local/services", s.onThisHost(control.GetLocalServices.Bind(noInput)))
	s.HandleFunc("GET /v1/local/endpoints/{app}", s.onThisHost(control.TryLocalEndpoints.Bind(pathName)))
	s.HandleFunc("POST /v1/try", s.onThisHost(control.TryPorts.Bind(agentBody)))
	s.HandleFunc("POST /v1/try/link", s.onThisHost(control.TryLink.Bind(agentBody)))
}

func (s *Server) addStreamRoutes() {
	s.HandleFunc("GET /v1/events", route{rights.ReadAny, s.events.getEvents})
	s.HandleFunc("GET /v1/local/events", route{rights.ReadAny, s.events.getLocalEvents})
	s.HandleFunc("POST /v1/local/events", s.onThisHost(control.Emit.Bind(jsonBody)))
	s.HandleFunc("GET /v1/why/{name}", s.onThisHost(control.Bound{Permission: rights.ReadApp, Call: s.events.getEventCauseChain}))
	s.HandleFunc("GET /v1/local/why", s.onThisHost(control.Bound{Permission: rights.ReadMesh, Call: s.events.getLocalEventSearch}))

	s.HandleFunc("GET /v1/logs/{app}", route{rights.ReadApp, s.getLogs})
	s.HandleFunc("GET /v1/local/logs/{app}", route{rights.ReadApp, s.output.getLocalAppLogs})
	s.HandleFunc("GET /v1/local/logs/{app}/{n}", route{rights.ReadApp, s.output.getLocalLogs})
	s.HandleFunc("GET /v1/runs/{app}", route{rights.ReadApp, s.output.getRuns})
	s.HandleFunc("GET /v1/local/runs/{app}", route{rights.ReadApp, s.output.getLocalRuns})
	s.HandleFunc("GET /v1/requests/{app}", route{rights.ReadApp, s.output.getRequests})
	s.HandleFunc("GET /v1/local/requests/{app}", route{rights.ReadApp, s.output.getLocalRequests})
	s.HandleFunc("POST /v1/exec/{app}", route{rights.ExecApp, s.output.postExec})
	s.HandleFunc("POST /v1/local/exec/{app}/{n}", route{rights.ExecApp, s.output.postLocalExec})
	s.HandleFunc("POST /v1/one-offs/{app}/{host}/{id}", route{rights.ExecApp, s.output.postRunOneOff})
	s.HandleFunc("POST /v1/local/one-offs/{app}/{id}", route{rights.ExecApp, s.output.postLocalRunOneOff})

	s.HandleFunc("POST /v1/cp/{app}", route{rights.ExecApp, s.output.postCp})
	s.HandleFunc("POST /v1/local/cp/{app}/{n}", route{rights.ExecApp, s.output.postLocalCp})

	s.HandleFunc("POST /v1/backup-files/{app}/{host}", route{rights.ExecApp, s.output.postFiles})
	s.HandleFunc("POST /v1/local/backup-files/{app}", route{control.FindBackupFiles.Permission, s.output.postLocalFiles})
}

func (s *Server) addDebugRoutes() {
	s.HandleFunc("GET /v1/debug", s.onThisHost(control.ListDebugHosts.Bind(noInput)))
	s.HandleFunc("GET /v1/debug/{host}", s.onHostInPath(control.GetDebugFiles.Bind(debugQuery)))
}

func (s *Server) addPackageRoutes() {
	s.HandleFunc("GET /v1/artifacts", s.atLeader(control.ListPackages.Bind(noInput)))
	s.HandleFunc("GET /v1/artifacts/earlier", s.atLeader(control.ListEarlierPackages.Bind(noInput)))
	s.HandleFunc("POST /v1/artifacts/prune", s.atLeader(control.PrunePackages.Bind(jsonBody)))
	s.HandleFunc("POST /v1/local/artifacts/prune", s.onThisHost(control.PruneLocalPackages.Bind(jsonBody)))
	s.HandleFunc("PUT /v1/artifacts/{digest}", route{control.PutPackage.Permission, s.putArtifact})
	s.HandleFunc("GET /v1/artifacts/{digest}", route{control.GetPackage.Permission, s.getArtifact})
	s.HandleFunc("GET /v1/artifacts/{digest}/files", s.onThisHost(control.GetPackageFiles.Bind(packageFilesQuery)))
	s.HandleFunc("DELETE /v1/artifacts/{digest}", s.atLeader(control.DeletePackage.Bind(pathName)))
	s.HandleFunc("POST /v1/artifacts/{digest}/spread", s.onThisHost(control.SpreadPackage.Bind(pathName)))
	s.HandleFunc("GET /v1/local/artifacts", s.onThisHost(control.ListLocalPackages.Bind(noInput)))
	s.HandleFunc("GET /v1/local/artifacts/{digest}", s.onThisHost(control.DescribeLocalPackage.Bind(pathName)))
	s.HandleFunc("DELETE /v1/local/artifacts/{digest}", s.onThisHost(control.DeleteLocalPackage.Bind(pathName)))
	s.HandleFunc("POST /v1/local/artifacts/{digest}/fetch", s.onThisHost(control.FetchPackage.Bind(fetchQuery)))

	s.HandleFunc("GET /v1/images", s.atLeader(control.ListImages.Bind(noInput)))
	s.HandleFunc("POST /v1/images", s.atLeader(control.NameImage.Bind(jsonBody)))
	s.HandleFunc("DELETE /v1/images/{name}", s.atLeader(control.DeleteImage.Bind(pathName)))
	s.HandleFunc("GET /v1/images/{digest}", s.onThisHost(control.GetImage.Bind(pathName)))
	s.HandleFunc("POST /v1/images/{digest}/check", s.onThisHost(control.CheckImage.Bind(nameAndBody)))

	s.HandleFunc("POST /v1/artifacts/{digest}/signatures", s.atLeader(control.SignPackage.Bind(nameAndBody)))
	s.HandleFunc("GET /v1/signing", s.atLeader(control.GetSigning.Bind(noInput)))
	s.HandleFunc("POST /v1/signing", s.atLeader(control.SetSigning.Bind(jsonBody)))
	s.HandleFunc("POST /v1/signing/keys", s.atLeader(control.TrustKey.Bind(jsonBody)))
	s.HandleFunc("DELETE /v1/signing/keys/{name}", s.atLeader(control.DistrustKey.Bind(pathName)))
}
