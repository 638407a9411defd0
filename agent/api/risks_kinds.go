package api

// The kinds of risks. Their codes are a stable interface for users.
const (
	RiskVolumeFiles     RiskKind = "volume-files"
	RiskPruneData       RiskKind = "prune-data"
	RiskKeptData        RiskKind = "empty-start"
	RiskHostFiles       RiskKind = "host-files"
	RiskEngineData      RiskKind = "engine-data"
	RiskOtherProject    RiskKind = "other-project"
	RiskSecretChange    RiskKind = "secret-change"
	RiskGeneratedSecret RiskKind = "generated-secret"
	RiskForeignSecret   RiskKind = "foreign-secret"
	RiskUnsetVariable   RiskKind = "unset-variable"
	RiskBackupEnds      RiskKind = "backup-ends"
	RiskShorterKeep     RiskKind = "shorter-keep"
	RiskPlainLink       RiskKind = "plain-link"
	RiskMigration       RiskKind = "migration"
	RiskOldSecret       RiskKind = "old-secret"

	RiskLostProtection     RiskKind = "lost-protection"
	RiskPasswordInArgument RiskKind = "password-in-argument"

	RiskSecretRollout RiskKind = "secret-rollout"
	RiskBackupSetup   RiskKind = "backup-setup"
	RiskUnguarded     RiskKind = "unguarded"
	RiskClusterSize   RiskKind = "cluster-size"
	RiskUnknownPlace  RiskKind = "unknown-place"
	RiskHostSetting   RiskKind = "host-setting"
	RiskDangling      RiskKind = "dangling"
)

// RiskRule is one row of the table of risks.
type RiskRule struct {
	Kind RiskKind
	// Refuses is set if a request with this risk must accept it. The other kinds lose nothing, and are warnings.
	Refuses bool
	// Yes is set if --yes of apply and rollback accepts the kind too, as does part_volumes of their requests.
	Yes     bool
	Summary string // for the manual

	list sentenceList // the list of ApplyResponse that repeats the text; nil for none
}

// sentenceList selects one list of sentences of a response.
type sentenceList func(*ApplyResponse) *[]string

func earlierDataOf(r *ApplyResponse) *[]string    { return &r.EarlierData }
func backupWarningsOf(r *ApplyResponse) *[]string { return &r.BackupWarnings }

// riskRules has one row for each kind, and is never modified.
var riskRules = []RiskRule{
	{Kind: RiskVolumeFiles, Refuses: true, Yes: true, Summary: "An app would no longer see files that are in one of its volumes."},
	{Kind: RiskPruneData, Refuses: true, Yes: true, Summary: "`--prune` would remove an app that has volumes or files."},
	{Kind: RiskKeptData, Refuses: true, list: earlierDataOf, Summary: "A new app would start empty, although a host keeps the data of a deleted app of its name."},
	{Kind: RiskHostFiles, Refuses: true, list: earlierDataOf, Summary: "A new volume would start empty, and hide the files that a host has at its path."},
	{Kind: RiskEngineData, Refuses: true, Summary: "A new volume would start without data that Docker or podman has, or `--copy-data` finds none for it."},
	{Kind: RiskOtherProject, Refuses: true, Summary: "The mesh has a Compose project of the same name, whose services are mostly different."},
	{Kind: RiskSecretChange, Refuses: true, Summary: "An apply or a rollback would change or empty a secret of an app with data."},
	{Kind: RiskGeneratedSecret, Refuses: true, Summary: "`secret set` would replace a generated value that an app uses."},
	{Kind: RiskForeignSecret, Refuses: true, Summary: "A project would take a secret for its own that was set for another project, whose name overlaps."},
	{Kind: RiskUnsetVariable, Refuses: true, Summary: "A deployed Compose service would lose the value of a variable that is not set now."},
	{Kind: RiskBackupEnds, Refuses: true, list: backupWarningsOf, Summary: "An app would lose its backup or its mirror, or a target its `mesh` block."},
	{Kind: RiskShorterKeep, Refuses: true, list: backupWarningsOf, Summary: "A shorter `keep` would remove backups for good."},
	{
		Kind: RiskPlainLink, Refuses: true, list: func(r *ApplyResponse) *[]string { return &r.LinkWarnings },
		Summary: "A kernel lacks WireGuard, so traffic of the apps between hosts would not be encrypted. Accepting it sets `link=vxlan`.",
	},
	{Kind: RiskMigration, Refuses: true, Summary: "`rollback PROJECT --to` would go back over a change of a one-shot job, which may have migrated data."},
	{Kind: RiskOldSecret, Refuses: true, Summary: "A rollback needs the value that a secret had before the last release, or one that is no longer stored."},
	{Kind: RiskLostProtection, Refuses: true, Summary: "`convert` cannot carry a protection of a unit into the app's sandbox."},
	{Kind: RiskPasswordInArgument, Refuses: true, Summary: "A unit for `convert` has a password in an argument. It becomes a secret, but all users of the host can read it."},

	{Kind: RiskSecretRollout, Summary: "An app with data gets the value that an earlier command has stored for its secret."},
	{Kind: RiskBackupSetup, list: backupWarningsOf, Summary: "A backup needs a step outside the mesh, such as saving its password, or cannot be proved."},
	{
		Kind: RiskUnguarded, list: func(r *ApplyResponse) *[]string { return &r.Unguarded },
		Summary: "The last `notify` or the last backup target of the mesh is deleted.",
	},
	{
		Kind: RiskClusterSize, list: func(r *ApplyResponse) *[]string { return &r.UpdateWarnings },
		Summary: "An update changes the number of members of a cluster.",
	},
	{
		Kind: RiskUnknownPlace, list: func(r *ApplyResponse) *[]string { return &r.UnknownLabels },
		Summary: "A `place` block names a label, a host or an app that does not exist.",
	},
	{
		Kind: RiskHostSetting, list: func(r *ApplyResponse) *[]string { return &r.HostWarnings },
		Summary: "A `host` block or a repair has no effect, or forbids a mount that is in use.",
	},
	{
		Kind: RiskDangling, list: func(r *ApplyResponse) *[]string { return &r.Dangling },
		Summary: "An app refers to an app or a port that is removed.",
	},
}
