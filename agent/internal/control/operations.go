package control

import "github.com/ganglion-mesh/ganglion/agent/internal/rights"

// These are the operations, each with the permission that it requires. The comment of its function describes it.
var (
	ListPrograms         = newOp(rights.ReadAny, (*Control).listPrograms)
	GetProgram           = newOp(rights.ReadAny, (*Control).getProgram)
	PutProgram           = newOp(rights.WriteAny, (*Control).putProgram)
	SetProgram           = newOp(rights.WriteAny, (*Control).setProgram)
	ApproveProgramChange = newOp(rights.WriteAny, (*Control).approveProgramChange)
	GetProgramRun        = newOp(rights.ReadAny, (*Control).getProgramRun)
	ReplayProgramRun     = newOp(rights.ReadAny, (*Control).replayProgramRun)
	PlanProgram          = newOp(rights.ReadAny, (*Control).planProgram)
	CollectMetrics       = newOp(rights.ReadAny, (*Control).collectMetrics)

	Apply           = newOp(rights.WriteAny, (*Control).apply)
	Batch           = newOp(rights.OperateAny, (*Control).batch)
	Plan            = newOp(rights.ReadAny, (*Control).plan)
	GetIntents      = newOp(rights.ReadAny, (*Control).getIntents)
	GetStaleIntents = newOp(rights.ReadAny, (*Control).getStaleIntents)
	GetSets         = newOp(rights.ReadAny, (*Control).getSets)
	GetStaleSets    = newOp(rights.ReadAny, (*Control).getStaleSets)
	DeleteApp       = newOp(rights.WriteApp, (*Control).deleteApp)
	DeleteIngress   = newOp(rights.WriteMesh, (*Control).deleteIngress)
	GetHistory      = newOp(rights.ReadApp, (*Control).getHistory)
	Rollback        = newOp(rights.OperateApp, (*Control).rollback)
	MoveCopy        = newOp(rights.WriteApp, (*Control).moveCopy)
	RecoverCopy     = newOp(rights.WriteApp, (*Control).recoverCopy)
	BackUpCopies    = newOp(rights.WriteApp, (*Control).backUpCopies)
	VerifyBackups   = newOp(rights.WriteApp, (*Control).verifyBackups)
	BeginOneOff     = newOp(rights.ExecApp, (*Control).beginOneOff)
	RollOutSecrets  = newOp(rights.WriteAny, (*Control).rollOutSecrets)
	Scale           = newOp(rights.OperateApp, (*Control).scale)
	ActOnApp        = newOp(rights.OperateApp, (*Control).actOnApp)

	RollbackSet = newOp(rights.OperateAny, (*Control).rollbackSet)
	MoveSet     = newOp(rights.WriteAny, (*Control).moveSet)
	RecoverSet  = newOp(rights.WriteAny, (*Control).recoverSet)

	ListReleases = newOp(rights.ReadAny, (*Control).listReleases)
	GetRelease   = newOp(rights.ReadAny, (*Control).getRelease)

	ListKeptData        = newOp(rights.ReadAny, (*Control).listKeptData)
	DeleteKeptData      = newOp(rights.WriteMesh, (*Control).deleteKeptData)
	DeleteLocalKeptData = newOp(rights.AsAgent, (*Control).deleteLocalKeptData)

	GetStatus      = newOp(rights.ReadAny|rights.WorkersForOneApp, (*Control).getStatus) // a worker gets only the places of data
	GetStaleStatus = newOp(rights.ReadAny, (*Control).getStaleStatus)
	ListEndpoints  = newOp(rights.ReadApp, (*Control).listEndpoints)

	ListReflexes        = newOp(rights.ReadAny, (*Control).listReflexes)
	TryReflexes         = newOp(rights.ReadMesh, (*Control).tryReflexes)
	TryLocalReflexes    = newOp(rights.AsAgent, (*Control).tryLocalReflexes)
	DeleteReflex        = newOp(rights.WriteMesh, (*Control).deleteReflex)
	DeleteSense         = newOp(rights.WriteMesh, (*Control).deleteSense)
	ListReflexesOfHosts = newOp(rights.ReadAny, (*Control).listReflexesOfHosts)
	ListLocalReflexes   = newOp(rights.ReadAny, (*Control).listLocalReflexes)
	ListReflexVariables = newOp(rights.ReadMesh, (*Control).listReflexVariables)
	MuteReflexes        = newOp(rights.AtSocket, (*Control).muteReflexes)
	ResetReflex         = newOp(rights.AtSocket, (*Control).resetReflex)

	ListBackups          = newOp(rights.ReadAny, (*Control).listBackups)
	CheckBackupTarget    = newOp(rights.WriteMesh, (*Control).checkBackupTarget)
	GetBackupTargetCheck = newOp(rights.ReadMesh, (*Control).getBackupTargetCheck)
	BackUpMesh           = newOp(rights.WriteMesh, (*Control).backUpMesh)
	InitBackupTarget     = newOp(rights.WriteMesh, (*Control).initBackupTarget)
	DeleteBackupTarget   = newOp(rights.WriteMesh, (*Control).deleteBackupTarget)

	TestNotify   = newOp(rights.WriteMesh, (*Control).testNotify)
	DeleteNotify = newOp(rights.WriteMesh, (*Control).deleteNotify)

	ListSecrets       = newOp(rights.ReadAny, (*Control).listSecrets)
	SetSecret         = newOp(rights.WriteAny, (*Control).setSecret)
	DeleteSecret      = newOp(rights.WriteAny, (*Control).deleteSecret)
	RollbackSecret    = newOp(rights.OperateAny, (*Control).rollbackSecret) // as a step of a project's rollback
	rollbackOneSecret = newOp(rights.WriteAny, (*Control).rollbackSecret)
	GetSecretValues   = newOp(rights.AsAgent|rights.Workers, (*Control).getSecretValues)
	ShareSecretKeys   = newOp(rights.AsAgent, (*Control).shareSecretKeys)
	FetchSecretKeys   = newOp(rights.AsAgent, (*Control).fetchSecretKeys)
	GetCA             = newOp(rights.ReadAny, (*Control).getCA)
	RenewCertificates = newOp(rights.WriteMesh, (*Control).renewCertificates)

	GetMesh          = newOp(rights.ReadAny, (*Control).getMesh)
	GetStaleMesh     = newOp(rights.ReadAny, (*Control).getStaleMesh)
	SetMesh          = newOp(rights.WriteMesh, (*Control).setMesh)
	ListPeers        = newOp(rights.ReadAny, (*Control).listPeers)
	ListStalePeers   = newOp(rights.ReadAny, (*Control).listStalePeers)
	GetSnapshot      = newOp(rights.WriteMesh, (*Control).getSnapshot)
	GetStaleSnapshot = newOp(rights.WriteMesh, (*Control).getStaleSnapshot)
	GetMeshKeys      = newOp(rights.ReadKeys, (*Control).getMeshKeys)
	Restore          = newOp(rights.WriteMesh, (*Control).restore)
	Enrol            = newOp(rights.AsAgent, (*Control).enrol)

	RecoverQuorum = newOp(rights.AsAdmin, (*Control).recoverQuorum)
	SurveyQuorum  = newOp(rights.AsAgent, (*Control).surveyQuorum)

	CreateToken = newOp(rights.AsMember, (*Control).createToken)
	ListTokens  = newOp(rights.AsAdmin, (*Control).listTokens)
	RevokeToken = newOp(rights.AsAdmin, (*Control).revokeToken)
	GetOperator = newOp(rights.ReadAny|rights.Workers, (*Control).getOperator) // a worker verifies the token of a user who runs exec on it

	ListHosts       = newOp(rights.ReadAny|rights.Workers, (*Control).listHosts) // a worker sees only itself
	ListStaleHosts  = newOp(rights.ReadAny|rights.Workers, (*Control).listStaleHosts)
	Drain           = newOp(rights.WriteMesh|rights.WorkerItself, (*Control).drain) // a worker drains itself to leave the mesh
	Undrain         = newOp(rights.WriteMesh, (*Control).undrain)
	DeleteHostBlock = newOp(rights.AsAdmin, (*Control).deleteHostBlock)
	RemoveHost      = newOp(rights.WriteMesh, (*Control).removeHost)
	RetireHost      = newOp(rights.AsAgent|rights.Workers, (*Control).retireHost)

	GetMaintenance    = newOp(rights.ReadMesh, (*Control).getMaintenance)
	BeginMaintenance  = newOp(rights.AsAdmin, (*Control).beginMaintenance)
	CancelMaintenance = newOp(rights.AsAdmin, (*Control).cancelMaintenance)

	GetKeyStatus = newOp(rights.ReadMesh, (*Control).getKeyStatus)
	RotateKeys   = newOp(rights.AsAdmin, (*Control).rotateKeys)

	Thaw           = newOp(rights.WriteMesh, (*Control).thaw)
	Freeze         = newOp(rights.WriteMesh, (*Control).freeze)
	GetLocalFreeze = newOp(rights.ReadAny, (*Control).getLocalFreeze)

	RefuseInit            = newOp(rights.AsMember, (*Control).refuseInit)
	FindMesh              = newOp(rights.AsMember, (*Control).findMesh)
	GetVersion            = newOp(rights.ReadAny, (*Control).getVersion)
	GetNATS               = newOp(rights.ReadAny, (*Control).getNATS)
	Leave                 = newOp(rights.AtSocket, (*Control).leave)
	GetLocalStatus        = newOp(rights.ReadAny, (*Control).getLocalStatus)
	ListLocalHosts        = newOp(rights.ReadAny, (*Control).listLocalHosts)
	ListPrometheusTargets = newOp(rights.ReadMesh, (*Control).listPrometheusTargets)
	GetUnreachablePorts   = newOp(rights.ReadMesh, (*Control).getUnreachablePorts)
	ActOnLocalCopies      = newOp(rights.AtSocket, (*Control).actOnLocalCopies)

	GetUsage      = newOp(rights.ReadAny, (*Control).getUsage)
	GetLocalUsage = newOp(rights.ReadAny, (*Control).getLocalUsage)
	SampleMetrics = newOp(rights.AsAgent, (*Control).sampleMetrics)
	InspectHost   = newOp(rights.AsAgent, (*Control).inspectHost)

	Report          = newOp(rights.AsAgent|rights.Workers, (*Control).report)
	ReportChanges   = newOp(rights.AsAgent|rights.Workers, (*Control).reportChanges)
	FindDuplicate   = newOp(rights.AsAgent|rights.WorkersAtAnyHost, (*Control).findDuplicate)
	RenewLeases     = newOp(rights.AsAgent|rights.Workers, (*Control).renewLeases)
	PermitAction    = newOp(rights.AsAgent|rights.Workers, (*Control).permitAction)
	EndOneOff       = newOp(rights.AsAgent|rights.Workers, (*Control).endOneOff)
	GetAssignments  = newOp(rights.AsAgent|rights.Workers, (*Control).getAssignments)
	StartOrStopRaft = newOp(rights.AsAgent, (*Control).startOrStopRaft)

	GetNames          = newOp(rights.ReadMesh|rights.Workers, (*Control).getNames) // a worker's copies need the table to reach other apps
	GetLocalServices  = newOp(rights.ReadMesh, (*Control).getLocalServices)
	TryLocalEndpoints = newOp(rights.ReadApp, (*Control).tryLocalEndpoints)
	TryPorts          = newOp(rights.AsAgent|rights.WorkersAtAnyHost, (*Control).tryPorts)
	TryLink           = newOp(rights.AsAgent|rights.WorkersAtAnyHost, (*Control).tryLink)

	Emit = newOp(rights.WriteMesh, (*Control).emit)

	FindBackupFiles = newOp(rights.ExecApp, (*Control).findBackupFiles)

	ListDebugHosts = newOp(rights.AsAdmin, (*Control).listDebugHosts)
	GetDebugFiles  = newOp(rights.AsAdmin, (*Control).getDebugFiles)

	ListPackages         = newOp(rights.ReadAny, (*Control).listPackages)
	ListEarlierPackages  = newOp(rights.ReadMesh|rights.Workers, (*Control).listEarlierPackages)
	PrunePackages        = newOp(rights.WriteMesh, (*Control).prunePackages)
	PruneLocalPackages   = newOp(rights.AsHost, (*Control).pruneLocalPackages)
	PutPackage           = newOp(rights.WriteAny, (*Control).putPackage)
	GetPackage           = newOp(rights.ReadAny|rights.WorkersWithPackage, (*Control).getPackage)
	GetPackageFiles      = newOp(rights.ReadAny, (*Control).getPackageFiles)
	DeletePackage        = newOp(rights.WriteMesh, (*Control).deletePackage)
	SpreadPackage        = newOp(rights.WriteAny, (*Control).spreadPackage)
	ListLocalPackages    = newOp(rights.ReadMesh, (*Control).listLocalPackages)
	DescribeLocalPackage = newOp(rights.ReadMesh|rights.WorkersWithPackage, (*Control).describeLocalPackage)
	DeleteLocalPackage   = newOp(rights.AsHost, (*Control).deleteLocalPackage)
	FetchPackage         = newOp(rights.AsAgent, (*Control).fetchPackage)

	ListImages  = newOp(rights.ReadAny, (*Control).listImages)
	NameImage   = newOp(rights.WriteAny, (*Control).nameImage)
	DeleteImage = newOp(rights.WriteAny, (*Control).deleteImage)
	GetImage    = newOp(rights.ReadAny, (*Control).getImage)
	CheckImage  = newOp(rights.WriteAny, (*Control).checkImage)

	SignPackage = newOp(rights.WriteAny, (*Control).signPackage)
	GetSigning  = newOp(rights.ReadAny, (*Control).getSigning)
	SetSigning  = newOp(rights.AsAdmin, (*Control).setSigning)
	TrustKey    = newOp(rights.AsAdmin, (*Control).trustKey)
	DistrustKey = newOp(rights.AsAdmin, (*Control).distrustKey)
)
