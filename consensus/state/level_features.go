package state

import (
	"cmp"
	"maps"
	"slices"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// Feature is an addition to the commands or the state since the first release.
type Feature struct {
	// Level is the level that the mesh must have reached before this feature can be used.
	Level uint
	// Name is the feature as users know it. It is empty for internal fields, which are set only together with a named
	// feature.
	Name string
	// Fields lists the stored fields that the feature added, each as "package.Type.Field". Fields nested in them are
	// included.
	Fields []string

	// usedBy reports whether an app uses the feature, so that the app can be kept off hosts with older agents. It is nil if
	// only the voters need to support the feature. nameInHostError, if set, replaces Name in the message that explains why
	// such a host was ruled out.
	usedBy          func(intent.App) bool
	nameInHostError string
}

const httpCheckFields = "scheme, headers or status of a check"

// features lists every addition since the first release, and is never modified. A release puts all its additions at one
// new level.
var features = []Feature{
	{
		Level: 1, Name: "a volume of an app", Fields: []string{"intent.App.Volumes"},
		usedBy: func(a intent.App) bool { return len(a.Volumes) > 0 }, nameInHostError: "volumes",
	},
	{Level: 1, Name: "to move a copy", Fields: []string{"state.Command.MoveCopy"}},
	{Level: 1, Name: "a drain that stops copies", Fields: []string{"state.SetDrain.MayStop"}},
	{Level: 1, Fields: []string{
		"state.App.Homes", "state.App.Placed", "state.UpdatePlacements.Rehomed", "state.Placement.Goal", "state.Host.MayStop",
		"state.Command.SetTransfer", "state.Command.RecordData", "state.stateSnapshot.Transfers",
	}},

	// These entries have no check of the host's release. Even an up-to-date host may lack support for service addresses, so
	// hosts report that directly, in HostObs.NoServices.
	{Level: ServiceLevel, Name: "after", Fields: []string{"intent.App.After"}},
	{Level: ServiceLevel, Name: "a reference to another app", Fields: []string{"state.PutIntents.Refers"}},
	{Level: ServiceLevel, Name: "the service number of a port", Fields: []string{"intent.Port.Service"}},
	{Level: ServiceLevel, Name: "the protocol of a port", Fields: []string{"intent.Port.Protocol"}},
	{Level: ServiceLevel, Name: "stop.delay", Fields: []string{"intent.Stop.Delay"}},
	{Level: ServiceLevel, Name: "service_range", Fields: []string{"state.Command.ServiceRange"}},
	{Level: ServiceLevel, Fields: []string{"intent.App.AfterTimeout", "state.stateSnapshot.Services", "state.stateSnapshot.ServiceRange"}},

	{Level: 3, Name: "scrape on a port", Fields: []string{"intent.Port.Scrape"}},

	{
		Level: 4, Name: "run.timeout", Fields: []string{"intent.Run.Timeout"},
		usedBy: func(a intent.App) bool { return a.Run.Timeout != 0 },
	},
	{
		Level: 4, Name: "run.umask", Fields: []string{"intent.Run.Umask"},
		usedBy: func(a intent.App) bool { return a.Run.Umask != "" },
	},
	{
		Level: 4, Name: "run.open_files", Fields: []string{"intent.Run.OpenFiles"},
		usedBy: func(a intent.App) bool { return a.Run.OpenFiles != 0 },
	},
	{
		Level: 4, Name: "run.runtime_dir", Fields: []string{"intent.Run.RuntimeDir"},
		usedBy: func(a intent.App) bool { return a.Run.RuntimeDir != "" },
	},
	{
		Level: 4, Name: "the scheme of a check", Fields: []string{"intent.Check.Scheme"},
		usedBy: anyCheckPredicate(func(c intent.Check) bool { return c.Scheme != "" }), nameInHostError: httpCheckFields,
	},
	{
		Level: 4, Name: "a header of a check", Fields: []string{"intent.Check.Headers"},
		usedBy: anyCheckPredicate(func(c intent.Check) bool { return len(c.Headers) > 0 }), nameInHostError: httpCheckFields,
	},
	{
		Level: 4, Name: "the status of a check", Fields: []string{"intent.Check.Status"},
		usedBy: anyCheckPredicate(func(c intent.Check) bool { return len(c.Status) > 0 }), nameInHostError: httpCheckFields,
	},
	{
		Level: 4, Name: "restart.limit = 0", Fields: []string{"intent.Restart.Never"},
		usedBy: func(a intent.App) bool { return a.Restart.Never },
	},
	{
		Level: 4, Name: "a literal ${", Fields: []string{"state.PutIntents.Literal"},
		usedBy: intent.App.HasLiteral, nameInHostError: "literal ${",
	},
	{Level: 4, Name: "labels['NAME']", Fields: []string{"state.PutIntents.Labels"}},
	{Level: 4, Name: "this form of a schedule", Fields: []string{"state.PutIntents.Cron"}},
	{Level: 4, Name: "the body of a webhook", Fields: []string{"state.PutIntents.Bodies"}},
	{Level: 4, Name: "ttl_after_finished", Fields: []string{"intent.App.TTLAfterFinished"}},
	{Level: 4, Fields: []string{"state.DeleteApp.DecidedAt"}},

	{
		Level: AccessLevel, Name: "a secret",
		Fields: []string{"intent.App.Secrets", "state.Command.PutSecret", "state.Command.DeleteSecret", "state.Restore.Secrets"},
		usedBy: func(a intent.App) bool { return len(a.Secrets) > 0 }, nameInHostError: "secrets",
	},
	{Level: AccessLevel, Name: "a token with bounds or for an operator", Fields: []string{"state.PutToken.Terms"}},
	{Level: AccessLevel, Name: "to rotate the gossip key", Fields: []string{"state.Command.RotateGossip"}},
	{Level: AccessLevel, Fields: []string{
		"state.Command.ShareSecrets", "state.Rollback.As", "state.Placement.Reload", "state.Host.Secrets",
		"state.Host.HadSecretKey", "state.Revocation.Secrets", "state.Trust.SecretKeys", "state.stateSnapshot.Secrets",
		"state.PutToken.Ended", "state.EnrolHost.Token", "state.Command.UseToken", "state.Applied.By", "state.Thaw.User",
		"state.Trust.Rotation",
	}},

	// These entries have no check of the host's release. Even an up-to-date host may be unable to run containers, so hosts
	// report that directly, in HostObs.NoImages.
	{Level: ImageLevel, Name: "an image", Fields: []string{"intent.Run.Image", "state.Command.NameImage"}},
	{Level: ImageLevel, Name: "image_root", Fields: []string{"state.Command.ImageRoot"}},
	{Level: ImageLevel, Fields: []string{
		"intent.Run.Args", "intent.Run.Capabilities", "intent.Run.Devices", "intent.Run.Privileged", "intent.Run.PID",
		"intent.Run.NoExpose", "intent.Run.Layers", "state.stateSnapshot.Images",
	}},

	{Level: RetentionLevel, Name: "an earlier value of a secret", Fields: []string{"state.SecretValue.Until"}},
	{Level: RetentionLevel, Name: "a secret that travels with an apply", Fields: []string{
		"state.PutIntents.Secrets", "state.Secret.Set", "state.Secret.Until", "state.SecretValue.Declared",
	}},
	{
		Level: RetentionLevel, Name: "${secret.NAME.value}, or such variables or such a stop signal", Fields: []string{"state.PutIntents.Wide"},
		usedBy: intent.App.WideForms,
	},
	{Level: RetentionLevel, Name: "place.host", Fields: []string{"intent.Place.Host", "intent.Place.Hosts"}},
	{Level: RetentionLevel, Name: "place.avoid", Fields: []string{"intent.Place.Avoid"}},
	{Level: RetentionLevel, Name: "move --restore", Fields: []string{"state.MoveCopy.Restore"}},
	{
		Level: RetentionLevel, Name: "a mirror or backup of a volume", Fields: []string{"intent.Volume.Mirror", "intent.Volume.Backup"},
		usedBy: func(a intent.App) bool { _, ok := a.Mirror(); return ok }, nameInHostError: "mirrors",
	},
	{Level: RetentionLevel, Name: "a backup target", Fields: []string{
		"intent.Intents.BackupTargets", "state.Restore.BackupTargets", "state.Command.DeleteTarget",
		"state.Command.RecordChore", "state.stateSnapshot.BackupTargets",
	}},
	{Level: RetentionLevel, Name: "a start from a mirror or backup", Fields: []string{"state.MoveCopy.Source"}},
	{Level: RetentionLevel, Fields: []string{
		"state.Command.SetHolders", "state.Command.Backup", "state.Home.Holders", "state.Home.Requested",
		"state.Transfer.Source", "state.AdvanceTransfer.Arrived",
	}},
	{Level: RetentionLevel, Name: "to reboot or upgrade hosts", Fields: []string{"state.Command.BeginMaintenance"}},
	{Level: RetentionLevel, Fields: []string{"state.Command.SetMaintenance", "state.OutboxEvent.Maintenance", "state.stateSnapshot.Maintenance"}},
	{
		Level: RetentionLevel, Name: "run.network", Fields: []string{"intent.Run.Network", "intent.Port.Publish", "topology.ServicePort.Publish"},
		usedBy: func(a intent.App) bool { return !a.Run.HostNetwork() },
	},
	{
		Level: RetentionLevel, Name: "run.hostname", Fields: []string{"intent.Run.Hostname"},
		usedBy: func(a intent.App) bool { return a.Run.Hostname != "" },
	},
	{
		Level: RetentionLevel, Name: "run.init", Fields: []string{"intent.Run.Init"},
		usedBy: func(a intent.App) bool { return a.Run.Init },
	},
	{
		Level: RetentionLevel, Name: "run.seccomp", Fields: []string{"intent.Run.Seccomp"},
		usedBy: func(a intent.App) bool { return a.Run.Seccomp != "" },
	},
	{
		Level: RetentionLevel, Name: "run.tmpfs", Fields: []string{"intent.Run.Tmpfs"},
		usedBy: func(a intent.App) bool { return len(a.Run.Tmpfs) > 0 },
	},
	{
		Level: RetentionLevel, Name: "run.shm_size", Fields: []string{"intent.Run.ShmSize"},
		usedBy: func(a intent.App) bool { return a.Run.ShmSize != 0 },
	},
	{
		Level: RetentionLevel, Name: "run.sysctls", Fields: []string{"intent.Run.Sysctls"},
		usedBy: func(a intent.App) bool { return len(a.Run.Sysctls) > 0 },
	},
	{
		Level: RetentionLevel, Name: "run.read_only", Fields: []string{"intent.Run.ReadOnly"},
		usedBy: func(a intent.App) bool { return a.Run.ReadOnly },
	},
	{
		Level: RetentionLevel, Name: "a file of an app", Fields: []string{"intent.App.Files"},
		usedBy: func(a intent.App) bool { return len(a.Files) > 0 }, nameInHostError: "files",
	},
	{
		Level: RetentionLevel, Name: "the source of a volume", Fields: []string{"intent.Volume.Source"},
		usedBy: anyVolumePredicate(func(v intent.Volume) bool { return v.Source != "" }), nameInHostError: "source of a volume",
	},
	{
		Level: RetentionLevel, Name: "a mount", Fields: []string{"intent.App.Mounts"},
		usedBy: func(a intent.App) bool { return len(a.Mounts) > 0 }, nameInHostError: "mounts",
	},
	{
		Level: RetentionLevel, Name: "a shared or read-only volume",
		Fields: []string{"intent.Volume.Shared", "intent.Volume.From", "intent.Volume.Subdir", "intent.Volume.ReadOnly"},
		usedBy: anyVolumePredicate(func(v intent.Volume) bool { return v.Shared || v.From != "" || v.ReadOnly }), nameInHostError: "shared or read-only volumes",
	},
	{Level: RetentionLevel, Fields: []string{"state.MoveCopy.With", "state.DataRelocation.Host"}},
	{Level: RetentionLevel, Name: "place.with", Fields: []string{"intent.Place.With"}},
	{Level: RetentionLevel, Name: "the service name of an app", Fields: []string{"intent.App.Service"}},
	{Level: RetentionLevel, Name: "--prune beside services of an inactive profile", Fields: []string{"state.PutIntents.Keep"}},
	{Level: RetentionLevel, Name: "--copy-data", Fields: []string{"state.PutIntents.AwaitData", "state.App.AwaitsData"}},
	{Level: RetentionLevel, Name: "a network of an app", Fields: []string{"intent.App.Networks"}},
	{Level: RetentionLevel, Name: "the count of a port", Fields: []string{"intent.Port.Count", "topology.ServicePort.Count"}},
	{
		Level: RetentionLevel, Name: "run.extra_hosts or run.dns", Fields: []string{"intent.Run.ExtraHosts", "intent.Run.DNS"},
		usedBy: func(a intent.App) bool { return len(a.Run.ExtraHosts)+len(a.Run.DNS) > 0 },
	},
	{
		Level: RetentionLevel, Name: "run.drop_capabilities, run.no_new_privileges, run.groups or run.ulimits",
		Fields: []string{"intent.Run.DropCapabilities", "intent.Run.NoNewPrivileges", "intent.Run.Groups", "intent.Run.Ulimits"},
		usedBy: func(a intent.App) bool {
			return a.Run.NoNewPrivileges || len(a.Run.DropCapabilities)+len(a.Run.Groups)+len(a.Run.Ulimits) > 0
		},
	},
	{
		Level: RetentionLevel, Name: "resources.cpu_limit or resources.memory_limit", Fields: []string{"intent.Resources.CPULimit", "intent.Resources.MemoryLimit"},
		usedBy: func(a intent.App) bool { return a.Resources.CPULimit != 0 || a.Resources.MemoryLimit != 0 },
	},
	{
		Level: RetentionLevel, Name: "restart.on", Fields: []string{"intent.Restart.On"},
		usedBy: func(a intent.App) bool { return a.Restart.On != "" },
	},
	{Level: RetentionLevel, Fields: []string{"intent.Run.Build"}},
	{
		Level: RetentionLevel, Name: "a one-off command", Fields: []string{
			"state.Command.BeginOneOff", "state.Command.EndOneOff", "state.stateSnapshot.OneOffs",
		},
	},
	{Level: RetentionLevel, Name: "a setting of the network of copies", Fields: []string{"state.Command.SetNetwork"}},
	{
		Level:  RetentionLevel,
		Fields: []string{"state.Host.Block", "state.Host.LinkKey", "state.stateSnapshot.Network", "state.stateSnapshot.LastBlock"},
	},
	{Level: RetentionLevel, Name: "a route", Fields: []string{"intent.App.Routes"}},
	{Level: RetentionLevel, Name: "update.max_error_rate", Fields: []string{"intent.Update.MaxErrorRate"}},
	{Level: RetentionLevel, Name: "a certificate of a route", Fields: []string{
		"state.Command.PutCertificates", "state.Restore.Certificates",
		"state.stateSnapshot.Certificates", "state.OutboxEvent.Certificate", "state.Host.HadPairs",
	}},
	{Level: RetentionLevel, Name: "notify", Fields: []string{
		"intent.Intents.Notifies", "state.Restore.Notifies", "state.Command.DeleteNotify", "state.Command.RecordAlerts", "state.stateSnapshot.Notifies",
	}},
	{Level: RetentionLevel, Name: "the ingress", Fields: []string{
		"intent.Intents.Ingress", "state.Restore.Ingress", "state.Command.DeleteIngress", "state.stateSnapshot.Ingress",
	}},
	{Level: RetentionLevel, Name: "a worker", Fields: []string{"state.TokenTerms.Worker", "state.EnrolHost.Worker"}},
	{Level: RetentionLevel, Fields: []string{"state.Host.Worker", "state.Revocation.Worker"}},
	{Level: RetentionLevel, Name: "a token for a set, or a confined one", Fields: []string{"topology.Rights.Set", "topology.Rights.Confined"}},
	{Level: RetentionLevel, Name: "an image that an operator of some apps pushes", Fields: []string{"state.NamedImage.Owner"}},
	{Level: RetentionLevel, Name: "a live program", Fields: []string{"state.Command.PutProgram", "state.Restore.Programs"}},
	{
		Level: RetentionLevel, Fields: []string{
			"state.Command.SetProgram", "state.PutIntents.Live",
			"state.DeclarationEvent.Reason", "state.stateSnapshot.Programs",
		},
	},

	{Level: LineageLevel, Name: "mirror.max_age", Fields: []string{"intent.Mirror.MaxAge"}},
	{
		Level: LineageLevel, Name: "backup.files", Fields: []string{"intent.Backup.Files"},
		usedBy: func(a intent.App) bool { b, _ := a.Backup(); return b.Files },
	},
	{
		Level: LineageLevel, Name: "backup.dump", Fields: []string{"intent.Backup.Dump", "state.Source.Dump"},
		usedBy: func(a intent.App) bool { b, _ := a.Backup(); return b.Dump != nil },
	},
	{Level: LineageLevel, Name: "local of a port", Fields: []string{"intent.Port.Local", "topology.ServicePort.Local"}},
	{
		Level: LineageLevel, Name: "keep_first, file, owner or mode of a volume",
		Fields: []string{"intent.Volume.KeepFirst", "intent.Volume.File", "intent.Volume.Owner", "intent.Volume.Mode"},
		usedBy: anyVolumePredicate(func(v intent.Volume) bool { return v.KeepFirst || v.File+v.Owner+v.Mode != "" }),
	},
	{Level: LineageLevel, Name: "update.order", Fields: []string{"intent.Update.Order"}},
	{
		Level: LineageLevel, Name: "update.min_ready", Fields: []string{"intent.Update.MinReady"},
		usedBy: func(a intent.App) bool { return a.Update.MinReady > 0 }, nameInHostError: "update.min_ready",
	},
	{Level: LineageLevel, Name: "a reboot that waits for a selected copy", Fields: []string{"state.HostProgress.Selected"}},
	{
		Level: LineageLevel, Name: "peers of a port", Fields: []string{"intent.Port.Peers"}, nameInHostError: "addresses of copies",
		usedBy: func(a intent.App) bool {
			return a.HasPeers() || slices.ContainsFunc(a.References(), func(r syntax.Reference) bool { return ServiceOf(r) != r.App })
		},
	},
	{
		Level: LineageLevel, Name: "a check that selects", Fields: []string{"intent.Check.Selects", "intent.Port.Of", "topology.ServicePort.Selected"},
		usedBy: anyCheckPredicate(func(c intent.Check) bool { return c.Selects != "" }), nameInHostError: "checks that select",
	},
	{
		Level: LineageLevel, Name: "clients, redirect or sticky of a route",
		Fields: []string{"intent.Route.Clients", "intent.Route.Redirect", "intent.Route.Sticky"},
	},
	{Level: LineageLevel, Name: "public_port, health_path, default_certificate, proxy_protocol or access_log", Fields: []string{
		"intent.Ingress.PublicPort", "intent.Ingress.HealthPath", "intent.Ingress.DefaultCertificate", "intent.Ingress.ProxyProtocol", "intent.Ingress.AccessLog",
	}},
	{
		Level: LineageLevel, Name: "certificate of a secret", Fields: []string{"intent.Secret.Certificate", "state.PutCertificates.Rollout"},
		usedBy: func(a intent.App) bool { return len(declaredCertificates(a)) > 0 },
	},
	{Level: LineageLevel, Name: "run.pull", Fields: []string{"intent.Run.Pull"}},
	{Level: LineageLevel, Name: "place.holders", Fields: []string{"intent.Place.Holders"}},
	{Level: LineageLevel, Name: "level, heartbeat, body or allow_http of a notify", Fields: []string{
		"intent.Notify.Level", "intent.Notify.Heartbeat", "intent.Notify.Body", "intent.Notify.AllowHTTP",
	}},
	{Level: LineageLevel, Fields: []string{"state.Chore.Saved", "state.RecordChore.Saved"}},
	{Level: LineageLevel, Name: "append_only of a backup target", Fields: []string{"intent.BackupTarget.AppendOnly"}},
	{
		Level: LineageLevel, Name: "the id of a repository", Fields: []string{
			"state.Command.RecordRepository", "state.BackupTarget.RepositoryID", "state.BackupTarget.Existed",
		},
	},
	{Level: LineageLevel, Name: "the limit LowerWithVolumes", Fields: []string{"intent.LiveLimits.LowerWithVolumes"}},
	{Level: LineageLevel, Fields: []string{"state.Command.RecordLabels", "state.Host.Labels"}},
	{Level: LineageLevel, Name: "a host block", Fields: []string{
		"intent.Intents.Hosts", "state.Restore.HostBlocks", "state.Command.DeleteHostBlock", "state.Command.GiveSettings",
		"state.stateSnapshot.HostBlocks", "state.stateSnapshot.SettingsTurn", "state.Host.Settings",
	}},
	{Level: LineageLevel, Name: "place.workers", Fields: []string{"intent.Place.Workers"}},
	{Level: LineageLevel, Name: "the setting workers or confined_reach", Fields: []string{"state.Command.Boundaries", "state.stateSnapshot.Boundaries"}},
	{Level: LineageLevel, Name: "volume restore", Fields: []string{"state.Source.Kept"}},
	{Level: LineageLevel, Name: "to move the data of a copy that runs nowhere", Fields: []string{"state.MoveCopy.Unplaced"}},
	{Level: LineageLevel, Fields: []string{
		"state.Home.Lineage", "state.StoreDataCheckpoints.Lineages", "state.Source.Lineage", "state.Source.Bytes",
		"state.Transfer.Unplaced", "state.Lease.RenewedAt", "state.Alert.Warning", "state.Alert.Cause",
	}},

	{Level: RepairLevel, Name: "local_repairs", Fields: []string{"intent.Host.LocalRepairs"}},
	{Level: RepairLevel, Name: "output of a reflex", Fields: []string{"intent.Reflex.Output"}},
	{Level: RepairLevel, Name: "an action that names a unit", Fields: []string{"state.PutIntents.Units"}},
	{Level: RepairLevel, Name: "a size or requests in the condition of a reflex", Fields: []string{"state.PutIntents.Conditions"}},
	{Level: RepairLevel, Name: "the action cordon()", Fields: []string{"state.PutIntents.Cordons"}},
	{Level: RepairLevel, Name: "the setting self_cordon", Fields: []string{"state.Command.SelfCordon", "state.stateSnapshot.SelfCordonOff"}},
	{Level: RepairLevel, Name: "ganglion dismiss", Fields: []string{"state.Command.Dismiss", "topology.Rollout.Dismissed", "state.Home.DismissedLoss"}},
	{Level: RepairLevel, Fields: []string{"state.Job.Failures"}},
	{
		Level: RepairLevel, Fields: []string{
			"state.Restore.FormerMeshes", "state.stateSnapshot.FormerMeshes",
			"state.Source.Undoes", "state.Source.Interrupts", "state.Home.Replaced",
		},
	},
	{Level: RepairLevel, Fields: []string{"state.Home.RestoreFailed", "state.Applied.Pruned"}},
	{Level: RepairLevel, Name: "headers_secret or only_set of a notify", Fields: []string{"intent.Notify.HeadersSecret", "intent.Notify.OnlySet"}},
	{Level: RepairLevel, Fields: []string{"state.Home.Began"}},
	{Level: RepairLevel, Name: "the restore of a dump into an app with peers", Fields: []string{"state.OneOff.Load", "state.App.Loaded"}},
	{
		Level: RepairLevel, Name: "backup verify", Fields: []string{
			"intent.Backup.Verify", "state.OneOff.Proof", "state.EndOneOff.Result", "state.App.Proofs",
		},
	},

	{Level: BatchLevel, Name: "local_repair of a reflex", Fields: []string{"intent.Reflex.LocalRepair"}},
	{Level: BatchLevel, Name: "a nested list of actions", Fields: []string{"intent.Action.WithPrevious"}},
	{Level: BatchLevel, Name: "this form of a condition or a command of a reflex", Fields: []string{"state.PutIntents.RuleForms"}},
	{Level: BatchLevel, Name: "verify.command with files_only", Fields: []string{"state.PutIntents.FileTests", "state.ProofResult.FilesTested"}},
	{Level: BatchLevel, Fields: []string{"state.Proof.Skipped", "state.App.FailedBackups", "state.App.Overwritten"}},
	{Level: BatchLevel, Fields: []string{"state.Command.Batch"}},
	{Level: BatchLevel, Name: "tree of a sense", Fields: []string{"intent.Sense.Tree"}},
	{
		Level: BatchLevel, Name: "run.before", Fields: []string{"intent.Run.Before"},
		usedBy: func(a intent.App) bool { return len(a.Run.Before) > 0 },
	},
	{Level: BatchLevel, Fields: []string{"state.Placement.Departure", "state.MoveCopy.Failed", "topology.Unfit.Why", "state.UnfitHost.Why"}},

	{Level: WriterLevel, Name: "same_on_all_hosts of a mount", Fields: []string{"intent.Mount.SameOnAllHosts"}},
	{
		Level: WriterLevel, Name: "restart.limit = 0 without a job", Fields: []string{"state.PutIntents.RunsOnce", "state.Placement.Ended"},
		usedBy: intent.App.RunsOnce,
	},
	{Level: WriterLevel, Name: "a move with the files of $STATE_DIR", Fields: []string{
		"state.MoveCopy.Files", "state.Transfer.Files", "state.AdvanceTransfer.Failed", "state.Placement.FilesFrom",
	}},
	{Level: WriterLevel, Name: "move --empty of an app without volumes", Fields: []string{"state.MoveCopy.LeavesFiles", "state.Placement.LeavesFiles"}},
	{Level: WriterLevel, Name: "the home of a copy with a writable mount", Fields: []string{
		"state.UpdatePlacements.Remember", "state.App.LastHosts", "state.DismissAppWarnings.MountHome", "state.App.MountHomeKnown",
	}},
	{Level: WriterLevel, Name: "the restore of a large snapshot", Fields: []string{
		"state.Command.StageRestore", "state.Restore.Part", "state.stateSnapshot.StagedRestore",
	}},
	{Level: WriterLevel, Fields: []string{"topology.Rollout.Guarded", "state.SetRollout.UndoRevert", "state.Home.FoundOlder"}},
}

func anyCheckPredicate(uses func(intent.Check) bool) func(intent.App) bool {
	return func(a intent.App) bool { return slices.ContainsFunc(a.Checks, uses) }
}

func anyVolumePredicate(uses func(intent.Volume) bool) func(intent.App) bool {
	return func(a intent.App) bool { return slices.ContainsFunc(slices.Collect(maps.Values(a.Volumes)), uses) }
}

// UnknownFeature returns the name of a feature that an app uses but this host's agent is too old to support, or "". The
// mesh-wide compatibility check is not enough here, because it considers only the voters' releases.
func (o HostObs) UnknownFeature(spec intent.App) string {
	for _, f := range features {
		if f.usedBy != nil && f.Level+o.LevelsBehind > Level && f.usedBy(spec) {
			return cmp.Or(f.nameInHostError, f.Name)
		}
	}
	return ""
}
