package workload

// This file keeps the names that earlier releases exported.

// Deprecated: Use HostPath.
func (b Bind) OnHost() string { return b.HostPath() }

// Deprecated: Use FindExitCauseInOutput.
func Cause(output string) string { return FindExitCauseInOutput(output) }

// Deprecated: Use DiscardsWritableLayer.
func (c *Container) Cleans() bool { return c.DiscardsWritableLayer() }

// Deprecated: Use ReloadPolicy.
type Continues = ReloadPolicy

// Deprecated: Use ParentCopy.
func (id CopyID) Owner() CopyID { return id.ParentCopy() }

// Deprecated: Use StoredExit.
type End = StoredExit

// Deprecated: Use ExitStatusStore.
type Ends = ExitStatusStore

// Deprecated: Use SecretFilesDirReserver.
type FilesKeeper = SecretFilesDirReserver

// Deprecated: Use StrayProcessFinder.
type Finder = StrayProcessFinder

// Deprecated: Use HasSecretPlaceholder.
func HasSecretMark(text string) bool { return HasSecretPlaceholder(text) }

// Deprecated: Use ReadinessLoss.
type Lapse = ReadinessLoss

// Deprecated: Use SavedState.
type Memory = SavedState

// Deprecated: Use HasRecordedExitOf.
func (s SavedState) Knows(i Instance) bool { return s.HasRecordedExitOf(i) }

// Deprecated: Use CopyEvent.
type Note = CopyEvent

// Deprecated: Use CopyEventKind.
type NoteKind = CopyEventKind

// Deprecated: Use SavedStateLoaded.
type Recalled = SavedStateLoaded

// Deprecated: Use RestartCacheReleaser.
type Releaser = RestartCacheReleaser

// Deprecated: Use ReplaceSecretPlaceholders.
func ReplaceMarks(text string, replacement func(name string) string) string {
	return ReplaceSecretPlaceholders(text, replacement)
}

// Deprecated: Use SecretPlaceholder.
func SecretMark(name string) string { return SecretPlaceholder(name) }

// Deprecated: Use UmaskBits.
func (s Settings) Mask() int { return s.UmaskBits() }

// Deprecated: Use CurrentLease.
func (s Spec) LeaseNow() Lease { return s.CurrentLease() }

// Deprecated: Use ToHostPath.
func (s Spec) OnHost(p string) string { return s.ToHostPath(p) }

// Deprecated: Use ExpandSecrets.
func (s Spec) Reveal(text string) string { return s.ExpandSecrets(text) }

// Deprecated: Use ExpandSecretsInArgs.
func (s Spec) RevealAll(args []string) []string { return s.ExpandSecretsInArgs(args) }

// Deprecated: Use StateToSave.
func (s *Supervisor) Memory() SavedState { return s.StateToSave() }

// Deprecated: Use DesiredState.
type Target = DesiredState

// Deprecated: Use DesiredStateChanged.
type Want = DesiredStateChanged
