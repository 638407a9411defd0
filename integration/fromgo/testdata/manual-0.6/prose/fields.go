package main

import (
	"github.com/ganglion-mesh/ganglion/agent"
	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/intent"
)

// reference/apps.md: each key of fields.md has a Go name. live.md: a test builds a view by hand.
var _ = []any{
	func(v intent.Action) { use(v.Args, v.Op, v.Target, v.WithPrevious) },
	func(v intent.App) {
		use(v.After, v.AfterTimeout, v.Checks, v.Count, v.Disconnect, v.Files, v.Mounts, v.Name, v.Networks, v.Once, v.PerHost,
			v.Place, v.Ports, v.Reflexes, v.Resources, v.Restart, v.Routes, v.Run, v.Schedule, v.Secrets, v.Service,
			v.Singleton, v.Stop, v.TTLAfterFinished, v.Update, v.Volumes)
	},
	func(v intent.AppData) {
		use(v.CPU, v.Latency, v.Memory, v.Metrics, v.Ready, v.Requests, v.Rollout, v.Wanted)
	},
	func(v intent.Backup) { use(v.Dump, v.Files, v.Keep, v.Schedule, v.To, v.Verify) },
	func(v intent.BackupTarget) {
		use(v.AppendOnly, v.Check, v.Env, v.KnownHosts, v.Mesh, v.Name, v.Password, v.Repository, v.SSHKey, v.Secrets)
	},
	func(v intent.Build) { use(v.Args, v.Context, v.Dockerfile, v.Inline, v.Options, v.Target) },
	func(v intent.Check) {
		use(v.Command, v.Every, v.Failures, v.Grace, v.Headers, v.Live, v.Path, v.Port, v.Scheme, v.Selects, v.Status,
			v.Timeout, v.Type)
	},
	func(v intent.DNSHook) { use(v.Command, v.Secrets, v.Wait) },
	func(v intent.Disconnect) { use(v.Grace, v.Policy) },
	func(v intent.Dump) { use(v.Command, v.Restore) },
	func(v intent.File) { use(v.Content, v.Mode, v.OnChange, v.Owner, v.Source, v.Writable) },
	func(v intent.Host) {
		use(v.AllowReboot, v.AllowRun, v.AllowUpgrade, v.HTTP, v.HostPaths, v.Labels, v.LocalRepairs, v.NATSStream,
			v.NATSStreamAge, v.NATSStreamSize, v.Name, v.ReflexAddresses, v.ReflexUnits)
	},
	func(v intent.HostData) { use(v.Labels, v.State, v.Vitals) },
	func(v intent.Ingress) {
		use(v.AccessLog, v.Address, v.Authority, v.AuthorityRoot, v.DNSHook, v.DefaultCertificate, v.Email, v.HTTPPort,
			v.HTTPSPort, v.HealthPath, v.Hosts, v.ProxyProtocol, v.PublicPort, v.TrustedProxies, v.Zones)
	},
	func(v intent.Intents) {
		use(v.Apps, v.BackupTargets, v.Hosts, v.Ingress, v.Notifies, v.Reflexes, v.Senses)
	},
	func(v intent.Keep) { use(v.Daily, v.Hourly, v.Last, v.Monthly, v.Weekly, v.Yearly) },
	func(v intent.MeshBackup) { use(v.Keep, v.Schedule) },
	func(v intent.Mirror) { use(v.Every, v.Hosts, v.LostAfter, v.MaxAge, v.MaxPause) },
	func(v intent.Mount) { use(v.Host, v.Optional, v.ReadOnly) },
	func(v intent.Network) { use(v.Aliases, v.External, v.Internal) },
	func(v intent.Notify) {
		use(v.After, v.AllowHTTP, v.Body, v.Format, v.HeadersSecret, v.Heartbeat, v.Level, v.Name, v.OnlySet, v.URL, v.URLSecret)
	},
	func(v intent.Place) {
		use(v.Avoid, v.Holders, v.Host, v.Hosts, v.Prefer, v.Require, v.Spread, v.With, v.Workers)
	},
	func(v intent.Port) {
		use(v.Count, v.Local, v.Of, v.Peers, v.Protocol, v.Publish, v.Scrape, v.Service, v.Static)
	},
	func(v intent.Reflex) {
		use(v.Act, v.Clear, v.ClearFor, v.Cooldown, v.For, v.Limit, v.LocalRepair, v.MaxAge, v.Mode, v.Name, v.Output, v.Scope,
			v.When)
	},
	func(v intent.Resources) { use(v.CPU, v.CPULimit, v.Memory, v.MemoryLimit) },
	func(v intent.Restart) { use(v.BackoffMax, v.Limit, v.Never, v.On, v.Window) },
	func(v intent.Route) { use(v.Clients, v.Name, v.Path, v.Port, v.Redirect, v.Sticky, v.TLS) },
	func(v intent.Run) {
		use(v.Args, v.Artifact, v.Before, v.Build, v.Capabilities, v.Command, v.DNS, v.Devices, v.Digest, v.Dir,
			v.DropCapabilities, v.Env, v.ExtraHosts, v.Groups, v.Hostname, v.Image, v.Init, v.Layers, v.Network, v.NoExpose,
			v.NoNewPrivileges, v.OpenFiles, v.PID, v.Privileged, v.Pull, v.ReadOnly, v.RuntimeDir, v.Seccomp, v.ShmSize,
			v.Sysctls, v.Timeout, v.Tmpfs, v.Ulimits, v.Umask, v.User)
	},
	func(v intent.Sample) { use(v.Labels, v.Rate, v.Text, v.Value) },
	func(v intent.Secret) { use(v.Certificate, v.Env, v.OnChange, v.Version) },
	func(v intent.Sense) { use(v.Command, v.Events, v.Every, v.Files, v.Name, v.Timeout, v.Tree, v.User) },
	func(v intent.Stop) { use(v.Delay, v.Grace, v.Signal) },
	func(v intent.Tmpfs) { use(v.Exec, v.Mode, v.Path, v.Size) },
	func(v intent.Update) {
		use(v.Canary, v.Deadline, v.HealthyFor, v.MaxErrorRate, v.MinReady, v.OnFailure, v.Order, v.Parallel, v.Strategy)
	},
	func(v intent.Verify) { use(v.Command, v.FilesOnly, v.Schedule) },
	func(v intent.ViewData) { use(v.Apps, v.Hosts, v.Senses, v.Time) },
	func(v intent.Vitals) { use(v.CPU, v.Disk, v.Memory, v.Pressure) },
	func(v intent.Volume) {
		use(v.Backup, v.File, v.From, v.KeepFirst, v.Mirror, v.Mode, v.OnLoss, v.Owner, v.Path, v.ReadOnly, v.Shared, v.Source,
			v.Subdir)
	},
}

// go.md: each event of EVENTS.md has a struct.
var _ = []any{
	func(v events.Event) {
		use(v.CauseID, v.Chain, v.Data, v.DataContentType, v.Dropped, v.ID, v.Revision, v.Seq, v.Source, v.SpecVersion,
			v.Subject, v.Time, v.Type)
	},
	func(v events.AppAfterTimeout) { use(v.Apps, v.WaitedMS) },
	func(v events.AppDataRemoved) { use(v.Path, v.Until) },
	func(v events.AppDeselected) { use(v.Error, v.Port) },
	func(v events.AppDiverted) { use(v.Cause, v.Reason) },
	func(v events.AppExec) { use(v.By, v.Command, v.OneOff, v.Terminal) },
	func(v events.AppExited) {
		use(v.Code, v.MemoryLimit, v.OutOfMemory, v.Pid, v.RanMS, v.Reason, v.Signal)
	},
	func(v events.AppFenced) { use(v.Reason, v.Token) },
	func(v events.AppFilesCopied) { use(v.By, v.Direction, v.Path) },
	func(v events.AppFilesKept) { use(v.Files, v.More, v.Volume) },
	func(v events.AppMoved) { use(v.As, v.From, v.Reason, v.To) },
	func(v events.AppNeedsHuman) { use(v.Reason, v.Restarts, v.RunEnded) },
	func(v events.AppPlaced) { use(v.Host, v.Ports, v.Reason, v.Version) },
	func(v events.AppReady) { use(v.AfterMS, v.Version) },
	func(v events.AppReloaded) { use(v.Pid, v.Signal, v.Version) },
	func(v events.AppRestarted) { use(v.AfterUS, v.By, v.Pid, v.Start) },
	func(v events.AppSelected) { use(v.Port) },
	func(v events.AppStarted) { use(v.Pid, v.Ports, v.Start, v.Version) },
	func(v events.AppStopped) { use(v.Killed, v.OnRequest, v.Reason, v.RunEnded, v.TookMS) },
	events.AppUndiverted{},
	func(v events.AppUnhealthy) { use(v.Check, v.Error, v.Failures) },
	func(v events.AppUnplaced) { use(v.Host, v.Reason) },
	func(v events.FreezeFrozen) { use(v.Apps, v.By, v.Epoch, v.Hard, v.User) },
	func(v events.FreezeThawed) { use(v.By, v.Epoch, v.User) },
	func(v events.HostBooted) { use(v.Clean, v.Reason, v.SilentMS) },
	func(v events.HostCertificateRenewed) { use(v.Ends, v.Expired) },
	events.HostConfigured{},
	func(v events.HostCordoned) { use(v.Cause) },
	func(v events.HostDiskBlocked) { use(v.FreeBytes, v.Reason) },
	func(v events.HostDiskRecovered) { use(v.AfterMS) },
	func(v events.HostDiverted) { use(v.By, v.Cause) },
	func(v events.HostDrained) { use(v.TookMS) },
	func(v events.HostDraining) { use(v.By, v.Copies) },
	func(v events.HostFailed) { use(v.Reason, v.SilentMS) },
	func(v events.HostJoined) { use(v.By, v.ID) },
	func(v events.HostLeft) { use(v.Reason) },
	func(v events.HostMaintenance) { use(v.By, v.Phase, v.Step) },
	func(v events.HostMaintenanceFailed) { use(v.Reason, v.Step) },
	func(v events.HostPaused) { use(v.GapMS) },
	func(v events.HostRecovered) { use(v.AfterMS) },
	func(v events.HostRemoved) { use(v.By, v.ID, v.Proved, v.Unproved) },
	func(v events.HostSuspect) { use(v.Reason) },
	func(v events.HostUncordoned) { use(v.AfterMS) },
	func(v events.HostUndiverted) { use(v.AfterMS) },
	func(v events.HostUndrained) { use(v.By) },
	func(v events.HostVitals) { use(v.CPU, v.Copies, v.Disk, v.Memory, v.Pressure) },
	func(v events.IntentApplied) { use(v.By, v.Copy, v.Fields, v.Kind, v.Op, v.Reason) },
	func(v events.IntentRemoved) { use(v.By, v.Kind, v.Reason) },
	func(v events.LeaderElected) { use(v.Term, v.Voters) },
	func(v events.LeaderLost) { use(v.Reason, v.Term) },
	func(v events.MeshCertificateFailed) { use(v.Name, v.Reason) },
	func(v events.MeshCertificateIssued) { use(v.Issuer, v.Name, v.Until) },
	func(v events.MeshChanged) { use(v.By, v.From, v.Setting, v.To) },
	func(v events.MeshMissed) { use(v.Decisions) },
	func(v events.ReflexCleared) { use(v.App, v.HeldMS, v.Rule, v.Target) },
	func(v events.ReflexFired) {
		use(v.Act, v.Action, v.App, v.Emits, v.Facts, v.Output, v.Result, v.Rule, v.SensedToActedUS, v.Target)
	},
	func(v events.ReflexObserved) { use(v.Action, v.App, v.Facts, v.Reason, v.Rule, v.Target) },
	func(v events.ReflexReverted) { use(v.App, v.Former, v.Reason, v.Rule) },
	func(v events.ReflexStaged) { use(v.App, v.Hosts, v.Rule, v.Stage, v.Zone) },
	func(v events.ReflexSuppressed) {
		use(v.Action, v.App, v.Facts, v.NeedsHuman, v.Reason, v.Rule, v.Target)
	},
	func(v events.RolloutDone) { use(v.TookMS, v.Version) },
	func(v events.RolloutFailed) { use(v.Reason, v.Version) },
	func(v events.RolloutHeld) { use(v.Reason, v.Version) },
	func(v events.RolloutProgressed) { use(v.Phase, v.Ready, v.Updated, v.Version, v.Want) },
	func(v events.RolloutRolledback) { use(v.Reason, v.To, v.Version) },
	func(v events.RolloutStarted) { use(v.Copies, v.Previous, v.Version) },
	func(v events.UserEmitted) { use(v.By, v.Name) },
}

// agent.md: Config has the keys of the page.
var _ = []any{
	func(v agent.Config) {
		use(v.Advertise, v.AllowHostBlocks, v.AllowReboot, v.AllowRun, v.AllowUpgrade, v.ArtifactCache, v.ArtifactRate,
			v.AwaitOperator, v.Bind, v.Built, v.Collector, v.DNS, v.DataDir, v.Driver, v.Firewall, v.HTTP, v.HostPaths,
			v.HostRoot, v.Init, v.Labels, v.LocalRepairs, v.Logger, v.MeshName, v.NATS, v.NATSCA, v.NATSCreds, v.NATSStream,
			v.NATSStreamBounds, v.Name, v.OwnKeys, v.PortRange, v.Ports, v.ReflexAddresses, v.ReflexUnits, v.Seeds, v.Services,
			v.Socket, v.TokenFile, v.Version, v.Voter)
	},
	func(v agent.Ports) { use(v.Gossip, v.Mesh, v.NATS, v.NATSCluster) },
	func(v events.StreamBounds) { use(v.Age, v.Bytes) },
}

// api.md names the types of the larger answers.
var _ = []any{
	func(v api.ApplyResponse) {
		use(v.BackupWarnings, v.Changes, v.Dangling, v.Data, v.EarlierData, v.HostWarnings, v.KeptImages, v.LinkWarnings,
			v.LostSecrets, v.Parted, v.Ready, v.Revision, v.Stage, v.Staged, v.Unguarded, v.UnknownLabels, v.UpdateWarnings,
			v.Versions, v.Warnings, v.WorkerWarnings)
	},
	func(v api.Host) {
		use(v.Addr, v.Addresses, v.Copies, v.Cordon, v.Data, v.Disk, v.DiskFull, v.Drain, v.Ingress, v.Labels, v.Maintenance,
			v.MeshAddr, v.Name, v.NeverVoter, v.Note, v.Notes, v.Reflexes, v.Reporting, v.Role, v.Settings, v.Stale, v.Starting,
			v.Status, v.Version, v.Vitals, v.Worker)
	},
	func(v api.Mesh) {
		use(v.Addresses, v.BackupChores, v.Balance, v.Boundaries, v.CopyRange, v.ExpiringTokens, v.Frozen, v.GateShut, v.Held,
			v.ID, v.ImageRoot, v.Leader, v.Link, v.LinkMTU, v.LinkPort, v.Live, v.Name, v.Notifies, v.Rebalance, v.ReflexStage,
			v.Revision, v.SelfCordon, v.ServiceRange, v.Signing, v.Stale, v.Voters)
	},
	func(v api.ReflexTarget) {
		use(v.BackoffMS, v.Facts, v.ForMS, v.Holds, v.Left, v.Next, v.RetryMS, v.Rung, v.State, v.Target, v.Tries, v.Truth,
			v.Why)
	},
	func(v topology.AppStatus) {
		use(v.Ahead, v.App, v.AwaitedJob, v.AwaitsData, v.Began, v.Copies, v.Created, v.Data, v.FailedCopy, v.FailedMove,
			v.FailedRuns, v.Failing, v.Frozen, v.Group, v.Kind, v.Last, v.Live, v.Migrated, v.Needs, v.Next, v.Notes, v.OneHost,
			v.Peers, v.Quorum, v.Ready, v.Rollout, v.Routes, v.Served, v.Service, v.ServiceName, v.Set, v.Skipped, v.Stale,
			v.State, v.Undeclared, v.UnreachableFrom, v.Version, v.Want, v.Why, v.WhyCopy)
	},
	func(v topology.CopyStatus) {
		use(v.Addr, v.Crashes, v.DataWait, v.Done, v.HadPlace, v.Host, v.HostAddr, v.HostNote, v.ID, v.LeftOutBy, v.MemoryLimit,
			v.Needed, v.Network, v.NoPlace, v.OutOfMemory, v.Pid, v.Ports, v.Presumed, v.Ready, v.Remedies, v.Restarts,
			v.Returning, v.Role, v.Selected, v.Since, v.SlowStart, v.State, v.Stays, v.Token, v.Version, v.WaitsFor, v.Why)
	},
	func(v topology.Preview) {
		use(v.Changes, v.Data, v.Err, v.Groups, v.Held, v.Hidden, v.IfRemoved, v.Left, v.Packages, v.Parted, v.Ready,
			v.RecoverOn, v.Refused, v.Rest, v.Singletons, v.Staged, v.Warnings)
	},
}
