package topology

import (
	"net/netip"
	"time"

	"github.com/ganglion-mesh/ganglion/intent"
)

// This file keeps the names that earlier releases exported.

// Deprecated: Use FeatureTooNewError.
type AboveLevelError = FeatureTooNewError

// Deprecated: Use DescribeAppsNotRolledBack.
func AheadReason(apps []string) string { return DescribeAppsNotRolledBack(apps) }

// Deprecated: Use CopyHasOwnBackups.
func (a App) BacksUp(location Home) bool { return a.CopyHasOwnBackups(location) }

// Deprecated: Use MayStartWithoutData.
func (a App) BeginsWithout(h Home) bool { return a.MayStartWithoutData(h) }

// Deprecated: Use RolloutWatchesErrorRate.
func (a App) CountsErrors() bool { return a.RolloutWatchesErrorRate() }

// Deprecated: Use DefaultRollbackVersion.
func (a App) Earlier() string { return a.DefaultRollbackVersion() }

// Deprecated: Use RolledBackVersion.
func (a App) GivenUp() (version, why string) { return a.RolledBackVersion() }

// Deprecated: Use CopyStoresVolumes.
func (a App) HasFiles(location Home) bool { return a.CopyStoresVolumes(location) }

// Deprecated: Use DataLocation.
func (a App) Home(copyNumber int) (Home, bool) { return a.DataLocation(copyNumber) }

// Deprecated: Use HasErrorRateLimit.
func (a App) LimitsErrors() bool { return a.HasErrorRateLimit() }

// Deprecated: Use MayRunDataMigration.
func (a App) MayMigrate(p Placement) bool { return a.MayRunDataMigration(p) }

// Deprecated: Use NewVersionNotYetStable.
func (a App) OnTrial() bool { return a.NewVersionNotYetStable() }

// Deprecated: Use ColocatedApps.
func (a *App) Partners() []string { return a.ColocatedApps() }

// Deprecated: Use IsFinishedJobRun.
func (a App) Spent(p Placement) bool { return a.IsFinishedJobRun(p) }

// Deprecated: Use IsIdleBlueGreenCopy.
func (a App) Standby(p Placement) bool { return a.IsIdleBlueGreenCopy(p) }

// Deprecated: Use HostsToAvoid.
func (a App) StillUnfit() []Unfit { return a.HostsToAvoid() }

// Deprecated: Use WantsCopyStopped.
func (a App) Stops(p Placement) bool { return a.WantsCopyStopped(p) }

// Deprecated: Use AllowsSurgeCopies.
func (a App) Surges() bool { return a.AllowsSurgeCopies() }

// Deprecated: Use PreferenceScore.
func (e *AppEntry) Preferred(labels map[string]string) float64 { return e.PreferenceScore(labels) }

// Deprecated: Use FirstUnmetConstraint.
func (e *AppEntry) RefusedBy(labels map[string]string) string { return e.FirstUnmetConstraint(labels) }

// Deprecated: Use CopyDataLocation.
type AppHome = CopyDataLocation

// Deprecated: Use BlockedByWorkerPolicy.
func Barred(s *State, app, host string) bool { return BlockedByWorkerPolicy(s, app, host) }

// Deprecated: Use PinnedSecretVersion.
func BoundSecret(spec intent.App, name string) (version int, ok bool) {
	return PinnedSecretVersion(spec, name)
}

// Deprecated: Use TrustBoundariesOf.
func BoundariesOf(s *State) Boundaries { return TrustBoundariesOf(s) }

// Deprecated: Use MaxActionsPerWindow.
func Budget(hosts int) int { return MaxActionsPerWindow(hosts) }

// Deprecated: Use CertificateEvent.
type CertificateFact = CertificateEvent

// Deprecated: Use ValidateTrustBoundaries.
func CheckBoundaries(b Boundaries) error { return ValidateTrustBoundaries(b) }

// Deprecated: Use CheckCanRestrictWorkers.
func CheckOptIn(s *State) *Rejected { return CheckCanRestrictWorkers(s) }

// Deprecated: Use FloatingIPClaim.
type Claim = FloatingIPClaim

// Deprecated: Use FloatingIPClaimsInRules.
func ClaimsIn(app string, rules []intent.Reflex) (list []FloatingIPClaim) {
	return FloatingIPClaimsInRules(app, rules)
}

// Deprecated: Use AllFloatingIPClaims.
func ClaimsOf(s *State) []FloatingIPClaim { return AllFloatingIPClaims(s) }

// Deprecated: Use SanitizeWorkerReports.
func ConfineWorkers(s *State, obs Observations) { SanitizeWorkerReports(s, obs) }

// Deprecated: Use IsNewerThanStored.
func (c CopyCheckpoint) Advances(s *State) (Home, bool) { return c.IsNewerThanStored(s) }

// Deprecated: Use PlacementEvent.
type CopyFact = PlacementEvent

// Deprecated: Use IsStopped.
func (o CopyObs) Over() bool { return o.IsStopped() }

// Deprecated: Use FormatCopyProblem.
func CopyReason(id, host, why string) string { return FormatCopyProblem(id, host, why) }

// Deprecated: Use MissingDependencyWarnings.
func Dangling(s *State, spec intent.App) (out []string) { return MissingDependencyWarnings(s, spec) }

// Deprecated: Use MergeDeclaredLabelsInto.
func DeclareLabels(s *State, obs Observations) { MergeDeclaredLabelsInto(s, obs) }

// Deprecated: Use ChangedFieldPaths.
func DiffersIn(changes []intent.Change) Differs { return ChangedFieldPaths(changes) }

// Deprecated: Use RollbackOnlyPackage.
type EarlierPackage = RollbackOnlyPackage

// Deprecated: Use RollbackOnlyPackages.
func EarlierPackages(s *State, obs Observations) []RollbackOnlyPackage {
	return RollbackOnlyPackages(s, obs)
}

// Deprecated: Use DescribeStartWithoutData.
func EmptyReason(lostHost string) string { return DescribeStartWithoutData(lostHost) }

// Deprecated: Use OutboxEvent.
type Fact = OutboxEvent

// Deprecated: Use InitializeMesh.
type Found = InitializeMesh

// Deprecated: Use SendSettingsToHost.
type GiveSettings = SendSettingsToHost

// Deprecated: Use RemovedObjectKind.
type Gone = RemovedObjectKind

// Deprecated: Use LeaseGrant.
type Grant = LeaseGrant

// Deprecated: Use ColocationGroup.
type Group = ColocationGroup

// Deprecated: Use NeedsAttention.
func (h Hold) Trouble() bool { return h.NeedsAttention() }

// Deprecated: Use DataIsInOtherMesh.
func (h Home) Foreign() bool { return h.DataIsInOtherMesh() }

// Deprecated: Use MirrorOnHost.
func (h Home) Holder(host string) (Holder, bool) { return h.MirrorOnHost(host) }

// Deprecated: Use DNSHookUsesSecret.
func HookUses(s *State, secret string) bool { return DNSHookUsesSecret(s, secret) }

// Deprecated: Use SignatureToVerify.
func (h HostAssignments) Admission(digest string) (*Signature, error) {
	return h.SignatureToVerify(digest)
}

// Deprecated: Use HostEvent.
type HostFact = HostEvent

// Deprecated: Use PrivilegedSetting.
type HostRight = PrivilegedSetting

// Deprecated: Use FindPrivilegedSetting.
func HostRightOf(s *State, app intent.App, appliedApps []intent.App) (PrivilegedSetting, bool) {
	return FindPrivilegedSetting(s, app, appliedApps)
}

// Deprecated: Use ImagePolicyAndCatalog.
type Images = ImagePolicyAndCatalog

// Deprecated: Use RunAsRootSetting.
func (im ImagePolicyAndCatalog) Root() string { return im.RunAsRootSetting() }

// Deprecated: Use DeclarationEvent.
type IntentFact = DeclarationEvent

// Deprecated: Use LatestRunIncludes.
func (j Job) InRun(p Placement) bool { return j.LatestRunIncludes(p) }

// Deprecated: Use RetainedDataID.
func KeptID(parts ...string) string { return RetainedDataID(parts...) }

// Deprecated: Use FirstMissingCertificate.
func LackedCertificate(s *State, spec intent.App) string { return FirstMissingCertificate(s, spec) }

// Deprecated: Use GrantActionBudget.
type Lend = GrantActionBudget

// Deprecated: Use RestartHistory.
func (l Lineage) Anew(branchID uint64) Lineage { return l.RestartHistory(branchID) }

// Deprecated: Use AtStartOfBranch.
func (l Lineage) Begun() Lineage { return l.AtStartOfBranch() }

// Deprecated: Use FirstBranchID.
func (l Lineage) Origin() uint64 { return l.FirstBranchID() }

// Deprecated: Use AtEndOfBranch.
func (l Lineage) Whole() Lineage { return l.AtEndOfBranch() }

// Deprecated: Use HasOnlyInitialBranches.
func (l Lineage) Young() bool { return l.HasOnlyInitialBranches() }

// Deprecated: Use HostWireGuardKey.
type LinkKey = HostWireGuardKey

// Deprecated: Use ActionBudgetGrant.
type Loan = ActionBudgetGrant

// Deprecated: Use BudgetTokenLifetime.
const LoanTime = BudgetTokenLifetime

// Deprecated: Use MaintenanceEvent.
type MaintenanceFact = MaintenanceEvent

// Deprecated: Use MustRebootOrUpgradeNow.
func (o *MaintenanceOrder) Due(bootID, agentVersion string) bool {
	return o.MustRebootOrUpgradeNow(bootID, agentVersion)
}

// Deprecated: Use KeepsAppStopped.
func (o *MaintenanceOrder) Stops(app, bootID string) bool { return o.KeepsAppStopped(app, bootID) }

// Deprecated: Use IsActiveOrFailed.
func (m MaintenanceStatus) Open() bool { return m.IsActiveOrFailed() }

// Deprecated: Use MixesContainerAndNative.
func MixesKinds(a, b intent.App) bool { return MixesContainerAndNative(a, b) }

// Deprecated: Use Subnet.
func (n NetworkSettings) Block(number int) netip.Prefix { return n.Subnet(number) }

// Deprecated: Use SubnetCount.
func (n NetworkSettings) Blocks() int { return n.SubnetCount() }

// Deprecated: Use NextCertificateUpdate.
func NextPairRollout(s *State, now int64) *PutSecret { return NextCertificateUpdate(s, now) }

// Deprecated: Use RecordReflexAction.
type NoteAct = RecordReflexAction

// Deprecated: Use PortsInsideNetNamespace.
func OwnPorts(spec intent.App) map[string]int { return PortsInsideNetNamespace(spec) }

// Deprecated: Use IsInternalSecret.
func OwnSecret(name string) bool { return IsInternalSecret(name) }

// Deprecated: Use CertificateSecretName.
func PairSecret(dnsName string) string { return CertificateSecretName(dnsName) }

// Deprecated: Use CertificateSecretPrefix.
const PairSecrets = CertificateSecretPrefix

// Deprecated: Use ParseRuleRolloutPolicy.
func ParseReflexStage(s string) (RuleRolloutPolicy, error) { return ParseRuleRolloutPolicy(s) }

// Deprecated: Use DescribeHiddenFiles.
func (p PartedVolume) Loss() string { return p.DescribeHiddenFiles() }

// Deprecated: Use UpdatePlacements.
type Place = UpdatePlacements

// Deprecated: Use IsLeavingAfterFailures.
func (p Placement) GivenUp() bool { return p.IsLeavingAfterFailures() }

// Deprecated: Use SameHostVersionAndPorts.
func (p Placement) RunsAs(other Placement) bool { return p.SameHostVersionAndPorts(other) }

// Deprecated: Use LiveProgramOp.
type ProgramOp = LiveProgramOp

// Deprecated: Use WithSecretVersionsPinned.
func (p PutIntents) Bound(s *State) intent.Intents { return p.WithSecretVersionsPinned(s) }

// Deprecated: Use MayPruneApp.
func (p PutIntents) Prunes(appProject, app string) bool { return p.MayPruneApp(appProject, app) }

// Deprecated: Use IsOperatorToken.
func (token PutToken) OfOperator() bool { return token.IsOperatorToken() }

// Deprecated: Use WhyNotValidFor.
func (token PutToken) Refuses(host, key string) string { return token.WhyNotValidFor(host, key) }

// Deprecated: Use StoreDataCheckpoints.
type RecordData = StoreDataCheckpoints

// Deprecated: Use SetBackupRepositoryID.
type RecordRepository = SetBackupRepositoryID

// Deprecated: Use RecoveryCountInLogIndex.
func Recoveries(index uint64) uint64 { return RecoveryCountInLogIndex(index) }

// Deprecated: Use RuleRolloutPolicy.
type ReflexStage = RuleRolloutPolicy

// Deprecated: Use StepDuration.
func (r RuleRolloutPolicy) Bake() time.Duration { return r.StepDuration() }

// Deprecated: Use DataRelocation.
type Rehomed = DataRelocation

// Deprecated: Use IsLinearHistory.
func (r Relation) OneLine() bool { return r.IsLinearHistory() }

// Deprecated: Use SupportedFeatures.
type Release = SupportedFeatures

// Deprecated: Use CheckCommand.
func (s SupportedFeatures) Fits(c Command, meshLevel uint) error {
	return s.CheckCommand(c, meshLevel)
}

// Deprecated: Use NewRemoveLostHostCommand.
func RemoveLost(h Host) RemoveHost { return NewRemoveLostHostCommand(h) }

// Deprecated: Use AdaptedToMesh.
func (r Restore) Into(target *State) Restore { return r.AdaptedToMesh(target) }

// Deprecated: Use WithoutObsoletePlacements.
func (r Restore) Trimmed(present *State, obs Observations) Restore {
	return r.WithoutObsoletePlacements(present, obs)
}

// Deprecated: Use HostWasDeclaredLost.
func (r Revocation) Lost() bool { return r.HostWasDeclaredLost() }

// Deprecated: Use IsDeployingNewVersion.
func (r Rollout) Trial() bool { return r.IsDeployingNewVersion() }

// Deprecated: Use RolloutEvent.
type RolloutFact = RolloutEvent

// Deprecated: Use RotateGossipKey.
type RotateGossip = RotateGossipKey

// Deprecated: Use JobRunEvent.
type RunFact = JobRunEvent

// Deprecated: Use PinCurrentVersions.
func (secrets Secrets) Bind(intents intent.Intents) intent.Intents {
	return secrets.PinCurrentVersions(intents)
}

// Deprecated: Use UserDefined.
func (secrets Secrets) OfUsers() []Secret { return secrets.UserDefined() }

// Deprecated: Use SetMirrorHosts.
type SetHolders = SetMirrorHosts

// Deprecated: Use SetRunAsRootPolicy.
type SetImageRoot = SetRunAsRootPolicy

// Deprecated: Use RaiseFeatureLevel.
type SetLevel = RaiseFeatureLevel

// Deprecated: Use SetRuleRolloutPolicy.
type SetReflexStage = SetRuleRolloutPolicy

// Deprecated: Use AdvanceRuleRollout.
type SetStage = AdvanceRuleRollout

// Deprecated: Use AdvanceTransfer.
type SetTransfer = AdvanceTransfer

// Deprecated: Use HostSettingsOutdated.
func SettingsDue(s *State, h *Host) bool { return HostSettingsOutdated(s, h) }

// Deprecated: Use HostBeingConfigured.
func SettingsTurn(s *State) string { return HostBeingConfigured(s) }

// Deprecated: Use CloseActionBudgetGrant.
type SettleLoan = CloseActionBudgetGrant

// Deprecated: Use SigningPolicy.
type Signing = SigningPolicy

// Deprecated: Use TrustedKeyName.
func (p SigningPolicy) Name(key string) string { return p.TrustedKeyName(key) }

// Deprecated: Use ReservedLastAddr.
func SpareAddr(serviceRange netip.Prefix) netip.Addr { return ReservedLastAddr(serviceRange) }

// Deprecated: Use NewRuleEnabledOn.
func (st Stage) InForce(host string) bool { return st.NewRuleEnabledOn(host) }

// Deprecated: Use RuleRolloutEvent.
type StageChange = RuleRolloutEvent

// Deprecated: Use CheckUserMayEdit.
func (s *State) CheckOwner(operation, setName string, declarationKeys ...string) *Rejected {
	return s.CheckUserMayEdit(operation, setName, declarationKeys...)
}

// Deprecated: Use CheckNoOwnershipConflict.
func (s *State) CheckTaking(project string, intents intent.Intents) *Rejected {
	return s.CheckNoOwnershipConflict(project, intents)
}

// Deprecated: Use DeclarationsInSet.
func (s *State) Declared(setName string) intent.Intents { return s.DeclarationsInSet(setName) }

// Deprecated: Use DeclarationByKey.
func (s *State) DeclaredAs(key string) (intents intent.Intents, exists bool) {
	return s.DeclarationByKey(key)
}

// Deprecated: Use DisambiguateCronDays.
func (s *State) ExplicitDays(intents intent.Intents) intent.Intents {
	return s.DisambiguateCronDays(intents)
}

// Deprecated: Use AssignmentsOfRemovedHost.
func (s *State) Farewell(hostID string) (HostAssignments, bool) {
	return s.AssignmentsOfRemovedHost(hostID)
}

// Deprecated: Use IsBootstrapping.
func (s *State) Founding() bool { return s.IsBootstrapping() }

// Deprecated: Use RemainingActionBudget.
func (s *State) Free(expiredIDs []uint64) int { return s.RemainingActionBudget(expiredIDs) }

// Deprecated: Use MovedFailingCopiesFrom.
func (s *State) GaveUpOn(host string, expiredIDs []uint64) bool {
	return s.MovedFailingCopiesFrom(host, expiredIDs)
}

// Deprecated: Use ColocationGroup.
func (s *State) Group(app string) *ColocationGroup { return s.ColocationGroup(app) }

// Deprecated: Use DataLocationsOf.
func (s *State) HomesOf(g *ColocationGroup) (list []CopyDataLocation) { return s.DataLocationsOf(g) }

// Deprecated: Use FeatureLevel.
func (s *State) Level() uint { return s.FeatureLevel() }

// Deprecated: Use ActionBudgetGrants.
func (s *State) Loans() []ActionBudgetGrant { return s.ActionBudgetGrants() }

// Deprecated: Use LastModifiedIndex.
func (s *State) ModifiedOf(key string) uint64 { return s.LastModifiedIndex(key) }

// Deprecated: Use UnpublishedEvents.
func (s *State) Outbox(fromIndex uint64) []OutboxEvent { return s.UnpublishedEvents(fromIndex) }

// Deprecated: Use OutboxNeedsTrimming.
func (s *State) OutboxFilling() bool { return s.OutboxNeedsTrimming() }

// Deprecated: Use FillInComputedFields.
func (s *State) Proposal(c Command) Command { return s.FillInComputedFields(c) }

// Deprecated: Use RebalanceSetting.
func (s *State) Rebalance() Rebalance { return s.RebalanceSetting() }

// Deprecated: Use RebalanceMoveIndexes.
func (s *State) Rebalanced() []uint64 { return s.RebalanceMoveIndexes() }

// Deprecated: Use RebuildAfterQuorumLoss.
func (s *State) Recovered(c QuorumRecovery) (*State, []Adoption, error) {
	return s.RebuildAfterQuorumLoss(c)
}

// Deprecated: Use RuleRolloutPolicy.
func (s *State) ReflexStage() RuleRolloutPolicy { return s.RuleRolloutPolicy() }

// Deprecated: Use WhyRuleMayNotAct.
func (s *State) Refuses(ref RuleRef, host string) string { return s.WhyRuleMayNotAct(ref, host) }

// Deprecated: Use ToRestoreCommand.
func (s *State) Restoration() Restore { return s.ToRestoreCommand() }

// Deprecated: Use RevocationByHostName.
func (s *State) RevokedName(name string) (latest Revocation, ok bool) {
	return s.RevocationByHostName(name)
}

// Deprecated: Use SigningPolicy.
func (s *State) Signing() SigningPolicy { return s.SigningPolicy() }

// Deprecated: Use IsFinishedJobRun.
func (s *State) Spent(p Placement) bool { return s.IsFinishedJobRun(p) }

// Deprecated: Use RateLimitedChangeIndexes.
func (s *State) SpentChanges() (list []uint64) { return s.RateLimitedChangeIndexes() }

// Deprecated: Use RuleRollout.
func (s *State) Stage(rule string) (Stage, bool) { return s.RuleRollout(rule) }

// Deprecated: Use RuleRolloutLogIndexes.
func (s *State) StageSteps() (list []uint64) { return s.RuleRolloutLogIndexes() }

// Deprecated: Use RuleRollouts.
func (s *State) Stages() []Stage { return s.RuleRollouts() }

// Deprecated: Use AlwaysRetainedPackages.
func (s *State) StandingPackages() (list []Package) { return s.AlwaysRetainedPackages() }

// Deprecated: Use DataHostIsGone.
func (s *State) Stranded(h Home) bool { return s.DataHostIsGone(h) }

// Deprecated: Use LastThaw.
func (s *State) Thawed() Thaw { return s.LastThaw() }

// Deprecated: Use WithFullyParallelUpdates.
func (s *State) Unpaced() *State { return s.WithFullyParallelUpdates() }

// Deprecated: Use CapacityWaitStartIndexes.
func (s *State) Waits() (list []uint64) { return s.CapacityWaitStartIndexes() }

// Deprecated: Use WithoutAdmissionPolicies.
func (s *State) WithoutPolicies() *State { return s.WithoutAdmissionPolicies() }

// Deprecated: Use RuleAffectsOnlyApp.
func StaysInApp(reflex intent.Reflex, app string) bool { return RuleAffectsOnlyApp(reflex, app) }

// Deprecated: Use AssumeSettingsApplied.
func SupposeSettings(s *State, obs Observations) Observations { return AssumeSettingsApplied(s, obs) }

// Deprecated: Use ForgetStoppedOrphans.
type Sweep = ForgetStoppedOrphans

// Deprecated: Use OwnershipConflict.
func Taking(applyingProject, owningProject, key string) *Rejected {
	return OwnershipConflict(applyingProject, owningProject, key)
}

// Deprecated: Use BackupTargetSettings.
func TargetOrderOf(s *State, name string) (TargetOrder, bool) { return BackupTargetSettings(s, name) }

// Deprecated: Use MaxShutdownTime.
func (t Timers) Fence() time.Duration { return t.MaxShutdownTime() }

// Deprecated: Use RenewInterval.
func (t Timers) Renew() time.Duration { return t.RenewInterval() }

// Deprecated: Use FailoverTime.
func (t Timers) Window() time.Duration { return t.FailoverTime() }

// Deprecated: Use AckPublishedEvents.
type Told = AckPublishedEvents

// Deprecated: Use RestoresSavedData.
func (transfer Transfer) Recovers() bool { return transfer.RestoresSavedData() }

// Deprecated: Use IsValidRetainedDataID.
func ValidKeptID(id string) bool { return IsValidRetainedDataID(id) }
