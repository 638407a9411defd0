package troubles

import (
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// The kinds of troubles. Their codes are a stable interface for users.
const (
	AgentSilent        Kind = "agent-silent"
	NoLeader           Kind = "no-leader"
	GateShut           Kind = "gate-shut"
	MovesHeld          Kind = "moves-held"
	Frozen             Kind = "frozen"
	VoterMissing       Kind = "voter-missing"
	VoterBlocksMesh    Kind = "voter-blocks-mesh"
	Maintenance        Kind = "maintenance"
	MaintenanceStopped Kind = "maintenance-stopped"
	NotifyFails        Kind = "notify-fails"
	TokenExpires       Kind = "token-expires"
	TokenUnconfined    Kind = "token-unconfined"
	LiveHeld           Kind = "live-held"
	LivePaused         Kind = "live-paused"

	HostLost        Kind = "host-lost"
	HostSilent      Kind = "host-silent"
	HostDisk        Kind = "host-disk"
	HostDiskLow     Kind = "host-disk-low"
	HostKeptData    Kind = "host-kept-data"
	HostIdentity    Kind = "host-identity"
	HostCertificate Kind = "host-certificate"
	HostClock       Kind = "host-clock"
	HostNetwork     Kind = "host-network"
	HostIngress     Kind = "host-ingress"
	HostPort        Kind = "host-port"
	HostEvents      Kind = "host-events"
	HostOverloaded  Kind = "host-overloaded"
	HostLeaving     Kind = "host-leaving"
	HostTooOld      Kind = "host-too-old"
	HostFault       Kind = "host-fault"
	HostCordoned    Kind = "host-cordoned"
	PowerCut        Kind = "power-cut"

	AppDown         Kind = "app-down"
	AppUnknown      Kind = "app-unknown"
	AppUnreachable  Kind = "app-unreachable"
	CopyFails       Kind = "copy-fails"
	Crashes         Kind = "crashes"
	JobKeepsFailing Kind = "job-keeps-failing"
	NoneSelected    Kind = "none-selected"
	AppShort        Kind = "app-short"
	AppAstray       Kind = "app-not-as-declared"
	VersionHeld     Kind = "version-held"
	DataChanged     Kind = "data-changed"
	VersionWaits    Kind = "version-waits"
	SlowStart       Kind = "slow-start"
	RollingBack     Kind = "rolling-back"
	RolledBack      Kind = "rolled-back"
	JobFails        Kind = "job-fails"
	JobHangs        Kind = "job-hangs"
	StoppedByReflex Kind = "stopped-by-reflex"
	NeedsStopped    Kind = "needs-stopped"
	Restarted       Kind = "restarted"
	OneHost         Kind = "one-host"
	MountHome       Kind = "mount-home"
	ExposedToWorker Kind = "exposed-to-worker"
	QuorumOnOneHost Kind = "quorum-on-one-host"
	Connections     Kind = "connections"

	PortOpen           Kind = "port-open"
	RouteOpen          Kind = "route-open"
	ImageOnHostNetwork Kind = "image-on-host-network"

	NoIngress          Kind = "no-ingress"
	AddressUnheld      Kind = "address-unheld"
	RequestsFail       Kind = "requests-fail"
	PortUnbound        Kind = "port-unbound"
	NoCertificate      Kind = "no-certificate"
	CertificateEnds    Kind = "certificate-ends"
	CertificateRenewal Kind = "certificate-renewal"
	AppCertificate     Kind = "app-certificate"

	DataDisk       Kind = "data-disk"
	DataMissing    Kind = "data-missing"
	DataOlder      Kind = "data-older"
	MirrorLate     Kind = "mirror-late"
	MirrorShort    Kind = "mirror-short"
	MirrorPause    Kind = "mirror-pause"
	MirrorApart    Kind = "mirror-apart"
	MirrorUnfit    Kind = "mirror-unfit"
	BackupLate     Kind = "backup-late"
	ProofFailed    Kind = "proof-failed"
	ProofSkipped   Kind = "proof-skipped"
	RestoreFailed  Kind = "restore-failed"
	MeshBackupLate Kind = "mesh-backup-late"
	SecretsUnsaved Kind = "secrets-unsaved"
	BackupPartial  Kind = "backup-partial"
	TargetCheck    Kind = "target-check"
	WritesLost     Kind = "writes-lost"

	ReflexCritical    Kind = "reflex-critical"
	ReflexWarning     Kind = "reflex-warning"
	ReflexNotice      Kind = "reflex-notice"
	ReflexGaveUp      Kind = "reflex-gave-up"
	ReflexCommonCause Kind = "reflex-common-cause"
	ReflexBlocked     Kind = "reflex-blocked"
	ReflexFailed      Kind = "reflex-failed"
	ReflexTakenBack   Kind = "reflex-taken-back"
	ReflexBlind       Kind = "reflex-blind"
	ReflexUnable      Kind = "reflex-unable"
)

// TroubleDefinition describes a kind of trouble.
//
// The texts are templates that are filled in from a finding. {app}, {copy}, {version} and {names} insert the fields of those
// names, and {name} inserts the first name. A form such as {is|are} picks singular or plural by the number of names.
// Anything else in braces, such as {REASON}, inserts the finding's detail field.
type TroubleDefinition struct {
	Kind  Kind
	Level Level
	// Delay is how long a trouble must last to be critical. Until then it is a warning, and is not sent to webhooks.
	Delay  time.Duration
	Causes []Kind // the kinds of trouble that can cause this one, the likeliest first
	Key    string // template for Trouble.Key; if empty, the key is "KIND/SUBJECT"
	Note   bool   // hosts report this kind about themselves, as an api.Note
	// Exposes marks a notice about access that an upgrade has left open. It fails no check, but is printed like a warning.
	Exposes bool

	Text string
	// Advice and Command are the remedy, unless the finding has a better one.
	Advice, Command string
	Harm            topology.Harm // the harm that Command can do
}

// dataTroubleDelay is the grace period for an overdue mirror or backup, after which the warning becomes critical. It allows
// for a reboot and several retries.
const dataTroubleDelay = 15 * time.Minute

// switchoverDelay is how long a role such as primary may stay vacant before this is reported as critical. It allows for a
// normal failover.
const switchoverDelay = 30 * time.Second

const (
	appKey           = "app/{app}"
	certificateKey   = "certificate/{app}"
	reflexKey        = "reflex/{RULE}"
	seeHistoryAdvice = "See its actions:"
	hostsSubject     = "{Host|Hosts} {names} "
	seeWhyAdvice     = "See what led to it:"
	fixVersionAdvice = "Fix it and apply it again. Its output:"
	renewAdvice      = "Fix the cause. The leader tries again by itself, or at once with:"
)

var (
	hostAwayCauses    = []Kind{HostLost, Maintenance}
	hostFailureCauses = []Kind{HostLost, Maintenance, HostSilent, HostDisk, HostCordoned}
	appFailureCauses  = append([]Kind{AppDown, JobFails}, hostFailureCauses...)
)

// Table has a row for each kind of trouble. Troubles of the same level are listed in the order of these rows.
var Table = []TroubleDefinition{
	{Kind: AgentSilent, Level: Critical, Text: "The agent does not answer.", Advice: "Apps run on without it. This view goes on when the agent is back."},
	{
		Kind: NoLeader, Level: Critical, Key: "leader", Text: "No leader{ answers}.",
		Advice: "Bring the voters back. This host's own copies:", Command: "status --local",
	},
	{
		Kind: NoIngress, Level: Critical, Key: "ingress", Causes: []Kind{HostIngress, HostLost, Maintenance},
		Text: "No route answers: {REASON}.", Advice: "The hosts:", Command: "hosts",
	},
	{
		Kind: AddressUnheld, Level: Critical, Key: "address/{name}", Causes: []Kind{NoIngress},
		Text: "No host holds {name}, the address of {the ingress}.", Advice: "Until one does, users reach no app there. The hosts:", Command: "hosts -o wide",
	},
	{
		Kind: GateShut, Level: Critical, Causes: []Kind{HostLost}, Text: "The failure gate is shut: lost hosts keep their copies.",
		Advice: "Check the network, or remove the hosts that are gone for good. They are listed by:", Command: "hosts",
	},
	{Kind: VoterBlocksMesh, Level: Critical, Note: true, Text: "The mesh accepts no changes because of {voter|voters} {names}."},
	{Kind: MovesHeld, Level: Notice, Causes: []Kind{VoterBlocksMesh}, Text: "No copy is moved for now."},
	{Kind: Frozen, Level: Warning, Text: "{The mesh is} frozen.", Advice: endFreezeAdvice, Command: "thaw"},
	{Kind: Maintenance, Level: Notice, Text: "The {reboot} of host {name} is under way.", Advice: "Follow it:", Command: "{reboot}"},
	{
		Kind: MaintenanceStopped, Level: Warning, Text: "The {reboot} stopped at host {name}.",
		Advice: "Repair the host, and begin again. To dismiss this:", Command: "{reboot} --cancel",
	},
	{
		Kind: HostLost, Level: Warning, Causes: []Kind{NoLeader}, Text: hostsSubject + "{is|are} lost.",
		Advice: "Bring it back. If it is gone for good:", Command: "remove {name} --force",
	},
	{
		Kind: VoterMissing, Level: Warning, Causes: []Kind{HostLost, Maintenance, HostSilent, HostCordoned, HostNetwork},
		Text:   "{Voter|Voters} {names} {is|are} missing.",
		Advice: "Bring the host back, or join another. The voters:", Command: "peers",
	},

	{
		Kind: HostSilent, Level: Warning, Note: true, Causes: []Kind{Maintenance, HostNetwork, HostDisk, HostCordoned},
		Text: hostsSubject + "{does|do} not report.", Advice: seeWhyAdvice, Command: "why {name}",
	},
	{Kind: HostDisk, Level: Warning, Note: true, Text: hostsSubject + "cannot write to {its disk|their disks}."},
	{Kind: HostKeptData, Level: Warning, Note: true, Causes: []Kind{HostDisk}, Text: hostsSubject + "{keeps|keep} data on a full disk."},
	{Kind: HostIdentity, Level: Warning, Note: true, Text: hostsSubject + "{shares its|share their} identity with another machine."},
	{Kind: HostCertificate, Level: Warning, Note: true, Text: hostsSubject + "{has|have} a problem with a certificate or a key."},
	{Kind: HostClock, Level: Warning, Note: true, Text: hostsSubject + "{has|have} a wrong clock."},
	{Kind: HostNetwork, Level: Warning, Note: true, Text: hostsSubject + "{has|have} a network problem."},
	{Kind: HostIngress, Level: Warning, Note: true, Text: hostsSubject + "{has|have} a problem with the ingress."},
	{Kind: HostPort, Level: Warning, Note: true, Text: hostsSubject + "cannot publish a port."},
	{Kind: HostEvents, Level: Warning, Note: true, Causes: []Kind{HostDisk, HostNetwork}, Text: hostsSubject + "cannot store or send all events."},
	{Kind: HostOverloaded, Level: Warning, Note: true, Text: hostsSubject + "{is|are} overloaded."},
	{Kind: HostLeaving, Level: Notice, Note: true, Text: hostsSubject + "{is|are} being removed."},
	{Kind: HostTooOld, Level: Warning, Note: true, Text: hostsSubject + "{runs|run} a release that is too old."},
	{Kind: HostFault, Level: Warning, Note: true, Causes: []Kind{HostDisk}, Text: hostsSubject + "{does|do} not work as {it|they} should."},
	{
		Kind: HostDiskLow, Level: Warning, Note: true, Causes: []Kind{HostDisk}, Text: hostsSubject + "{has|have} almost no disk space left.",
		Advice: "Free some space. To remove the packages of earlier versions:", Command: "artifact prune",
	},
	{
		Kind: HostCordoned, Level: Warning, Causes: []Kind{HostDisk, HostNetwork}, Text: "Host {name} is cordoned: {CAUSE}.",
		Advice: "It returns by itself once the cause has ended.",
	},
	{Kind: PowerCut, Level: Notice, Text: hostsSubject + "booted in the last 5 minutes.", Advice: "See the events:", Command: "why {name}"},

	{
		Kind: LiveHeld, Level: Warning, Text: "Live program {name} is held.",
		Advice: "The mesh keeps its last good output. See its decisions:", Command: "live show {name}",
	},
	{
		Kind: LivePaused, Level: Notice, Text: "Live program {name} is paused.",
		Advice: "Its apps no longer follow the mesh. Give them back to it:", Command: "live resume {name}",
	},
	{
		Kind: TargetCheck, Level: Critical, Delay: dataTroubleDelay, Text: "The check of backup target {name} {has failed}.",
		Advice: "No old backup is removed until a check succeeds. Run one now:", Command: "backup check {name}",
	},
	{
		Kind: MeshBackupLate, Level: Critical, Delay: dataTroubleDelay, Causes: []Kind{TargetCheck}, Text: "The backup of the mesh to {name} {has failed}.",
		Advice: "The leader tries again by itself. See when:", Command: "backup list --target {name}",
	},
	{
		Kind: SecretsUnsaved, Level: Warning, Key: string(SecretsUnsaved), Text: "No backup has the {secret|secrets} {names}.",
		Advice: "Add mesh {} to a backup target. Hosts that make backups to a target can read it, so take a separate one if you trust them less than the voters.",
	},
	{
		Kind: BackupPartial, Level: Warning, Text: "The backups of the project of {app} leave out its data in {names}.",
		Advice: "Keep that data in a volume with a backup. If it needs none, list it in no_backup of the app, or in Compose write x-ganglion: {backup: false}.",
	},
	{
		Kind: NotifyFails, Level: Warning, Text: "Notify {name} cannot send {N troubles}.",
		Advice: "Fix the cause. The leader tries again by itself. Send a test message:", Command: "notify test {name}",
	},
	{
		Kind: TokenExpires, Level: Warning, Text: "The token of {name} expires {SOON}.",
		Advice: "Create another token of that name, and give it to its user. The rights of this one:", Command: "token list",
	},
	{
		Kind: TokenUnconfined, Level: Notice, Exposes: true, Key: "token-unconfined/{ID}", Text: "Token {ID} of {name} is not confined.",
		Advice: "Create another token, with --unconfined only if its apps need rights on a host. " +
			"Once its user has logged in with that one, revoke this one. Its rights:",
		Command: "token list",
	},

	{
		Kind: AppDown, Level: Critical, Key: appKey, Causes: appFailureCauses,
		Text: "App {app} is down: no copy is ready.", Advice: seeWhyAdvice, Command: "why {app}",
	},
	{
		Kind: AppUnreachable, Level: Critical, Causes: []Kind{HostCordoned, HostNetwork}, Text: "No copy of {app} can be reached from {names}.",
		Advice: "Repair the network between the hosts, unless the copies are overloaded. The broken paths:", Command: "hosts",
	},
	{
		Kind: NoneSelected, Level: Critical, Delay: switchoverDelay, Causes: appFailureCauses, Text: "No copy of {app} is selected for {port|ports} {names}.",
		Advice: "See why no copy takes the role:", Command: "logs {app}",
	},
	{
		Kind: DataChanged, Level: Critical, Key: appKey,
		Text:   "Version {version} of {app} failed, may have changed its data, and is held; {N of M copies are ready}.",
		Advice: "First read its output:", Command: "logs {app} --version {version}",
	},
	{
		Kind: VersionHeld, Level: Warning, Key: appKey, Text: "Version {version} of {app} failed and is held; {N of M copies are ready}.",
		Advice: fixVersionAdvice, Command: "logs {app} --version {version}",
	},
	{
		Kind: SlowStart, Level: Warning, Key: appKey, Text: "Version {version} of {app} has not passed its checks yet, and may be migrating data.",
		Advice: "The update ends by itself once they pass. If they cannot, fix the app and apply it again, or roll it back. Its output:", Command: "logs {copy}",
	},
	{
		Kind: RollingBack, Level: Warning, Key: appKey, Text: "Version {version} of {app} failed and is being rolled back.",
		Advice: fixVersionAdvice, Command: "logs {app} --version {version}",
	},
	{
		Kind: RolledBack, Level: Notice, Text: "Version {version} of {app} failed and was rolled back to {OLD}.",
		Advice: fixVersionAdvice, Command: "logs {app} --version {version}",
	},
	{
		Kind: VersionWaits, Level: Warning, Key: appKey, Causes: []Kind{JobFails},
		Text:   "Version {version} of {app} is held by job {name}; {N of M copies are ready}.",
		Advice: "Fix the job and apply it again. Its output:", Command: "logs {name}",
	},
	{
		Kind: AppUnknown, Level: Warning, Key: appKey, Causes: appFailureCauses, Text: "App {app} presumably runs, but its hosts do not report.",
		Advice: seeWhyAdvice, Command: "why {app}",
	},
	{
		Kind: AppShort, Level: Warning, Key: appKey, Causes: appFailureCauses,
		Text: "App {app} is below its count: {N of M copies are ready}.", Advice: seeWhyAdvice, Command: "why {app}",
	},
	{Kind: AppAstray, Level: Warning, Key: appKey, Causes: appFailureCauses, Text: "App {app} is not as declared.", Advice: seeWhyAdvice, Command: "why {app}"},
	{
		Kind: JobKeepsFailing, Level: Critical, Causes: append([]Kind{AppDown}, hostFailureCauses...),
		Text: "Job {app} has failed {N} times in a row.", Advice: "Read its output:", Command: "logs {app}",
	},
	{
		Kind: JobFails, Level: Warning, Key: appKey, Causes: append([]Kind{JobKeepsFailing}, appFailureCauses...),
		Text: "Job {app} failed or cannot run.", Advice: seeWhyAdvice, Command: "why {app}",
	},
	{
		Kind: JobHangs, Level: Warning, Key: appKey, Text: "Job {app} hangs, or runs longer than its schedule allows.",
		Advice: "End this run and begin another:", Command: "restart {app} --detach", Harm: topology.HarmOutage,
	},

	{
		Kind: RequestsFail, Level: Critical, Delay: time.Minute, Causes: []Kind{AppDown}, Text: "Most requests to {app} fail.",
		Advice: "Read its output:", Command: "logs {app}",
	},
	{
		Kind: CopyFails, Level: Warning, Causes: hostFailureCauses, Text: "{names} {fails its|fail their} requests, and the ingress leaves {it|them} out.",
		Advice: "The ingress tries again by itself. Read the output:", Command: "logs {copy}",
	},
	{
		Kind: QuorumOnOneHost, Level: Warning, Text: "App {app} loses its quorum if host {name} fails.",
		Advice: "Move a copy to a host that has none:", Command: "move {copy} {HOST}",
	},
	{Kind: Crashes, Level: Warning, Causes: []Kind{AppDown, AppShort}, Text: "{names} {keeps|keep} crashing.", Advice: "Read its output:", Command: "logs {copy}"},
	{Kind: PortUnbound, Level: Critical, Text: "No host can publish a port of {app}."},
	{
		Kind: NoCertificate, Level: Critical, Delay: time.Minute, Key: certificateKey, Causes: []Kind{NoIngress},
		Text: "{names} {has|have} no valid certificate.", Advice: renewAdvice, Command: "certificate renew {NAME}",
	},
	{
		Kind: CertificateEnds, Level: Critical, Key: certificateKey, Causes: []Kind{NoIngress},
		Text: "{names} {needs|need} a new certificate within a week.", Advice: renewAdvice, Command: "certificate renew {NAME}",
	},
	{
		Kind: CertificateRenewal, Level: Warning, Key: certificateKey, Causes: []Kind{NoIngress},
		Text: "{names} {needs|need} a new certificate.", Advice: renewAdvice, Command: "certificate renew {NAME}",
	},
	{
		Kind: AppCertificate, Level: Critical, Text: "App {app} has an old certificate of {names}, which {has expired}.",
		Advice: "The rollout of the new one has failed, or waits. See why:", Command: "why {app}",
	},

	{Kind: DataMissing, Level: Critical, Text: "The data of {names} is missing.", Advice: "See the ways to get it back:", Command: "status {app}"},
	{
		Kind: DataOlder, Level: Critical, Text: "{copy} has older data than it had.",
		Advice: "Check its data. Then dismiss this trouble:", Command: "dismiss {app}",
	},
	{
		Kind: DataDisk, Level: Critical, Causes: []Kind{HostDisk}, Text: "{names} cannot write {its|their} data.",
		Advice: "Repair the disk. If it is beyond repair, turn the host off; status then names the ways to start from a mirror or a backup.",
	},
	{
		Kind: MirrorLate, Level: Critical, Delay: dataTroubleDelay, Causes: hostFailureCauses, Text: "The {mirror|mirrors} of {names} {is|are} late.",
		Advice: "Fix the cause; the mirror then catches up by itself. Its state:", Command: "volume list {app}",
	},
	{
		Kind: MirrorShort, Level: Warning, Causes: hostAwayCauses, Text: "The {mirror|mirrors} of {names} {has|have} too few holders.",
		Advice: "Join a host, or declare fewer holders. Its state:", Command: "volume list {app}",
	},
	{
		Kind: MirrorPause, Level: Warning, Causes: []Kind{MirrorLate}, Text: "The {mirror|mirrors} of {names} {needs|need} long pauses.",
		Advice: "Back up a dump instead, keep the data on XFS or Btrfs, or raise max_pause. Its state:", Command: "volume list {app}",
	},
	{
		Kind: MirrorApart, Level: Warning, Causes: []Kind{MirrorLate},
		Text:   "The {mirror|mirrors} of {names} {shows|show} another instant than the rest of the project.",
		Advice: "Fix the cause; if the pause is too long, raise max_pause for all mirrors of the project. Their state:", Command: "volume list",
	},
	{
		Kind: MirrorUnfit, Level: Warning, Causes: []Kind{MirrorLate}, Text: "A holder of the {mirror|mirrors} of {names} cannot run the app.",
		Advice: "Give that host what it lacks, or name other hosts in place.holders. The holders:", Command: "volume list {app}",
	},
	{
		Kind: BackupLate, Level: Critical, Delay: dataTroubleDelay, Causes: append([]Kind{TargetCheck, MeshBackupLate}, hostFailureCauses...),
		Text: "The {backup|backups} of {names} {is|are} late.", Advice: "Fix the cause, and try again:", Command: "backup now {copy}",
	},
	{
		Kind: ProofFailed, Level: Critical, Text: "The last {backup|backups} of {names} did not pass the proof.",
		Advice: "Fix the cause, make a new backup, and prove it:", Command: "backup verify {copy}",
	},
	{
		Kind: ProofSkipped, Level: Warning, Text: "The last {proof|proofs} of {names} did not run verify.command.",
		Advice: "Remove the cause, or set verify.files_only with a command that tests the restored files. Then prove the backup:", Command: "backup verify {copy}",
	},
	{
		Kind: RestoreFailed, Level: Warning, Text: "The last restore of {names} failed.",
		Advice: "Fix the cause or choose another backup, and restore again. If you no longer need the restore:", Command: "dismiss {app}",
	},

	{
		Kind: ReflexCritical, Level: Critical, Key: reflexKey, Text: "Reflex {RULE} reports a critical incident on {names}.",
		Advice: seeHistoryAdvice, Command: "reflex history {RULE}",
	},
	{
		Kind: ReflexGaveUp, Level: Critical, Key: reflexKey, Text: "Reflex {RULE} has given up on {names}.",
		Advice: "Fix the cause. The rule is on again once all has been well for a minute. See what it has tried:", Command: "reflex history {RULE}",
	},
	{
		Kind: ReflexCommonCause, Level: Critical, Key: reflexKey, Text: "Reflex {RULE} holds on {names}, and has stopped: they have a common cause.",
		Advice: "Look for a fault in something that these hosts share. See what it has tried:", Command: "reflex history {RULE}",
	},
	{
		Kind: ReflexWarning, Level: Warning, Key: reflexKey, Text: "Reflex {RULE} reports a warning on {names}.",
		Advice: seeHistoryAdvice, Command: "reflex history {RULE}",
	},
	{
		Kind: StoppedByReflex, Level: Warning, Text: "A reflex has stopped {names}.",
		Advice: "Fix the cause. Then start the app:", Command: "start {app}",
	},
	{
		Kind: ReflexFailed, Level: Warning, Key: reflexKey, Text: "An action of reflex {RULE} has failed on {names}.",
		Advice: "Fix the cause. See what it has tried:", Command: "reflex history {RULE}",
	},
	{Kind: ReflexBlocked, Level: Warning, Key: reflexKey, Text: "Reflex {RULE} may not act on {names}.", Advice: "See why:", Command: "reflex history {RULE}"},
	{
		Kind: ReflexTakenBack, Level: Warning, Key: reflexKey, Text: "The new version of reflex {RULE} was taken back.",
		Advice: "Correct the rule if need be, and apply it again. See what it has done:", Command: "reflex history {RULE}",
	},
	{
		Kind: ReflexBlind, Level: Warning, Key: reflexKey, Text: "Reflex {RULE} cannot read its sense on {names}.",
		Advice: "Fix the sense, or keep the rule off these hosts by a label. On one of them, see its values:", Command: "reflex show {RULE}",
	},
	{
		Kind: ReflexUnable, Level: Warning, Key: reflexKey, Text: "Reflex {RULE} cannot work on {names}.",
		Advice: "On one of them, see its state:", Command: "reflex show {RULE}",
	},
	{
		Kind: ReflexNotice, Level: Notice, Key: reflexKey, Text: "Reflex {RULE} reports a notice on {names}.",
		Advice: seeHistoryAdvice, Command: "reflex history {RULE}",
	},

	{Kind: NeedsStopped, Level: Notice, Text: "App {app} may not work.", Advice: "Start it:", Command: "start {name}"},
	{
		Kind: Restarted, Level: Notice, Text: "{names} exited and {was|were} restarted{, N times} in the last 5 minutes.",
		Advice: "Read its output:", Command: "logs {copy}",
	},
	{Kind: WritesLost, Level: Notice, Text: "{copy} may have lost writes.", Advice: "Check its data. Then dismiss this notice:", Command: "dismiss {app}"},
	{
		Kind: MountHome, Level: Notice, Text: "The copies of {app} stay on their hosts, because they write to {name} there.",
		Advice: "If all hosts have the same files there, set same_on_all_hosts = true in that mount. Otherwise dismiss this notice:", Command: "dismiss {app}",
	},
	{
		Kind: ExposedToWorker, Level: Notice, Exposes: true, Text: "Worker {name} may get the secrets and volumes of {app}.",
		Advice: `To allow that, set workers = true in the app's place block. Otherwise add require = ["worker != 'true'"] there, ` +
			"move each copy that has data on a worker, and change the secrets. Its declaration:",
		Command: "show {app}",
	},
	{
		Kind: PortOpen, Level: Notice, Exposes: true, Text: "{Port|Ports} {names} of {app} {admits|admit} every client, also from the internet.",
		Advice: `Add clients = ["private"] to each such port, or the clients of its route if that has some, and apply. ` +
			`To keep the port open, add clients = ["0.0.0.0/0", "::/0"]. Neither restarts a copy.`,
	},
	{
		Kind: RouteOpen, Level: Notice, Exposes: true, Text: "{Route|Routes} {names} of {app} {answers|answer} every client at a private name, also from the internet.",
		Advice: `Add clients = ["private"] to each such route, or ["0.0.0.0/0", "::/0"] to keep it open, and apply. That restarts nothing.`,
	},
	{
		Kind: ImageOnHostNetwork, Level: Notice, Exposes: true, Text: "The image of {app} listens at all addresses of its hosts, also at public ones.",
		Advice: `Add network = "own" to run, publish the ports that clients need, and apply. To keep it as it is, add network = "host", which restarts nothing.`,
	},
	{Kind: OneHost, Level: Notice, Text: "All copies of {app} run on {name}.", Advice: "Let the mesh spread them:", Command: "mesh set rebalance=on"},
	{Kind: Connections, Level: Notice, Text: "Some connections to or from {names} may fail."},
}
