package topology

import (
	"cmp"
	"maps"
	"slices"

	"github.com/ganglion-mesh/ganglion/intent"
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
	{Level: 1, Name: "to move a copy", Fields: []string{"topology.Command.MoveCopy"}},
	{Level: 1, Name: "a drain that stops copies", Fields: []string{"topology.SetDrain.MayStop"}},
	{Level: 1, Fields: []string{
		"topology.App.Homes", "topology.App.Placed", "topology.UpdatePlacements.Rehomed", "topology.Placement.Goal", "topology.Host.MayStop",
		"topology.Command.SetTransfer", "topology.Command.RecordData", "topology.stateSnapshot.Transfers",
	}},

	// These entries have no check of the host's release. Even an up-to-date host may lack support for service addresses, so
	// hosts report that directly, in HostObs.NoServices.
	{Level: ServiceLevel, Name: "after", Fields: []string{"intent.App.After"}},
	{Level: ServiceLevel, Name: "a reference to another app", Fields: []string{"topology.PutIntents.Refers"}},
	{Level: ServiceLevel, Name: "the service number of a port", Fields: []string{"intent.Port.Service"}},
	{Level: ServiceLevel, Name: "the protocol of a port", Fields: []string{"intent.Port.Protocol"}},
	{Level: ServiceLevel, Name: "stop.delay", Fields: []string{"intent.Stop.Delay"}},
	{Level: ServiceLevel, Name: "service_range", Fields: []string{"topology.Command.ServiceRange"}},
	{Level: ServiceLevel, Fields: []string{"intent.App.AfterTimeout", "topology.stateSnapshot.Services", "topology.stateSnapshot.ServiceRange"}},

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
		Level: 4, Name: "a literal ${", Fields: []string{"topology.PutIntents.Literal"},
		usedBy: intent.App.HasLiteral, nameInHostError: "literal ${",
	},
	{Level: 4, Name: "labels['NAME']", Fields: []string{"topology.PutIntents.Labels"}},
	{Level: 4, Name: "this form of a schedule", Fields: []string{"topology.PutIntents.Cron"}},
	{Level: 4, Name: "the body of a webhook", Fields: []string{"topology.PutIntents.Bodies"}},
	{Level: 4, Name: "ttl_after_finished", Fields: []string{"intent.App.TTLAfterFinished"}},
	{Level: 4, Fields: []string{"topology.DeleteApp.DecidedAt"}},

	{
		Level: AccessLevel, Name: "a secret",
		Fields: []string{"intent.App.Secrets", "topology.Command.PutSecret", "topology.Command.DeleteSecret", "topology.Restore.Secrets"},
		usedBy: func(a intent.App) bool { return len(a.Secrets) > 0 }, nameInHostError: "secrets",
	},
	{Level: AccessLevel, Name: "a token with bounds or for an operator", Fields: []string{"topology.PutToken.Terms"}},
	{Level: AccessLevel, Name: "to rotate the gossip key", Fields: []string{"topology.Command.RotateGossip"}},
	{Level: AccessLevel, Fields: []string{
		"topology.Command.ShareSecrets", "topology.Rollback.As", "topology.Placement.Reload", "topology.Host.Secrets",
		"topology.Host.HadSecretKey", "topology.Revocation.Secrets", "topology.Trust.SecretKeys", "topology.stateSnapshot.Secrets",
		"topology.PutToken.Ended", "topology.EnrolHost.Token", "topology.Command.UseToken", "topology.Applied.By", "topology.Thaw.User",
		"topology.Trust.Rotation",
	}},

	// These entries have no check of the host's release. Even an up-to-date host may be unable to run containers, so hosts
	// report that directly, in HostObs.NoImages.
	{Level: ImageLevel, Name: "an image", Fields: []string{"intent.Run.Image", "topology.Command.NameImage"}},
	{Level: ImageLevel, Name: "image_root", Fields: []string{"topology.Command.ImageRoot"}},
	{Level: ImageLevel, Fields: []string{
		"intent.Run.Args", "intent.Run.Capabilities", "intent.Run.Devices", "intent.Run.Privileged", "intent.Run.PID",
		"intent.Run.NoExpose", "intent.Run.Layers", "topology.stateSnapshot.Images",
	}},

	{Level: RetentionLevel, Name: "an earlier value of a secret", Fields: []string{"topology.SecretValue.Until"}},
	{Level: RetentionLevel, Name: "a secret that travels with an apply", Fields: []string{
		"topology.PutIntents.Secrets", "topology.Secret.Set", "topology.Secret.Until", "topology.SecretValue.Declared",
	}},
	{
		Level: RetentionLevel, Name: "${secret.NAME.value}, or such variables or such a stop signal", Fields: []string{"topology.PutIntents.Wide"},
		usedBy: intent.App.WideForms,
	},
	{Level: RetentionLevel, Name: "place.host", Fields: []string{"intent.Place.Host", "intent.Place.Hosts"}},
	{Level: RetentionLevel, Name: "place.avoid", Fields: []string{"intent.Place.Avoid"}},
	{Level: RetentionLevel, Name: "move --restore", Fields: []string{"topology.MoveCopy.Restore"}},
	{
		Level: RetentionLevel, Name: "a mirror or backup of a volume", Fields: []string{"intent.Volume.Mirror", "intent.Volume.Backup"},
		usedBy: func(a intent.App) bool { _, ok := a.Mirror(); return ok }, nameInHostError: "mirrors",
	},
	{Level: RetentionLevel, Name: "a backup target", Fields: []string{
		"intent.Intents.BackupTargets", "topology.Restore.BackupTargets", "topology.Command.DeleteTarget",
		"topology.Command.RecordChore", "topology.stateSnapshot.BackupTargets",
	}},
	{Level: RetentionLevel, Name: "a start from a mirror or backup", Fields: []string{"topology.MoveCopy.Source"}},
	{Level: RetentionLevel, Fields: []string{
		"topology.Command.SetHolders", "topology.Command.Backup", "topology.Home.Holders", "topology.Home.Requested",
		"topology.Transfer.Source", "topology.AdvanceTransfer.Arrived",
	}},
	{Level: RetentionLevel, Name: "to reboot or upgrade hosts", Fields: []string{"topology.Command.BeginMaintenance"}},
	{Level: RetentionLevel, Fields: []string{"topology.Command.SetMaintenance", "topology.OutboxEvent.Maintenance", "topology.stateSnapshot.Maintenance"}},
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
	{Level: RetentionLevel, Fields: []string{"topology.MoveCopy.With", "topology.DataRelocation.Host"}},
	{Level: RetentionLevel, Name: "place.with", Fields: []string{"intent.Place.With"}},
	{Level: RetentionLevel, Name: "the service name of an app", Fields: []string{"intent.App.Service"}},
	{Level: RetentionLevel, Name: "--prune beside services of an inactive profile", Fields: []string{"topology.PutIntents.Keep"}},
	{Level: RetentionLevel, Name: "--copy-data", Fields: []string{"topology.PutIntents.AwaitData", "topology.App.AwaitsData"}},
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
			"topology.Command.BeginOneOff", "topology.Command.EndOneOff", "topology.stateSnapshot.OneOffs",
		},
	},
	{Level: RetentionLevel, Name: "a setting of the network of copies", Fields: []string{"topology.Command.SetNetwork"}},
	{
		Level:  RetentionLevel,
		Fields: []string{"topology.Host.Block", "topology.Host.LinkKey", "topology.stateSnapshot.Network", "topology.stateSnapshot.LastBlock"},
	},
	{Level: RetentionLevel, Name: "a route", Fields: []string{"intent.App.Routes"}},
	{Level: RetentionLevel, Name: "update.max_error_rate", Fields: []string{"intent.Update.MaxErrorRate"}},
	{Level: RetentionLevel, Name: "a certificate of a route", Fields: []string{
		"topology.Command.PutCertificates", "topology.Restore.Certificates",
		"topology.stateSnapshot.Certificates", "topology.OutboxEvent.Certificate", "topology.Host.HadPairs",
	}},
	{Level: RetentionLevel, Name: "notify", Fields: []string{
		"intent.Intents.Notifies", "topology.Restore.Notifies", "topology.Command.DeleteNotify", "topology.Command.RecordAlerts", "topology.stateSnapshot.Notifies",
	}},
	{Level: RetentionLevel, Name: "the ingress", Fields: []string{
		"intent.Intents.Ingress", "topology.Restore.Ingress", "topology.Command.DeleteIngress", "topology.stateSnapshot.Ingress",
	}},
	{Level: RetentionLevel, Name: "a worker", Fields: []string{"topology.TokenTerms.Worker", "topology.EnrolHost.Worker"}},
	{Level: RetentionLevel, Fields: []string{"topology.Host.Worker", "topology.Revocation.Worker"}},
	{Level: RetentionLevel, Name: "a token for a set, or a confined one", Fields: []string{"topology.Rights.Set", "topology.Rights.Confined"}},
	{Level: RetentionLevel, Name: "an image that an operator of some apps pushes", Fields: []string{"topology.NamedImage.Owner"}},
	{Level: RetentionLevel, Name: "a live program", Fields: []string{"topology.Command.PutProgram", "topology.Restore.Programs"}},
	{
		Level: RetentionLevel, Fields: []string{
			"topology.Command.SetProgram", "topology.PutIntents.Live",
			"topology.DeclarationEvent.Reason", "topology.stateSnapshot.Programs",
		},
	},

	{Level: LineageLevel, Name: "mirror.max_age", Fields: []string{"intent.Mirror.MaxAge"}},
	{
		Level: LineageLevel, Name: "backup.files", Fields: []string{"intent.Backup.Files"},
		usedBy: func(a intent.App) bool { b, _ := a.Backup(); return b.Files },
	},
	{
		Level: LineageLevel, Name: "backup.dump", Fields: []string{"intent.Backup.Dump", "topology.Source.Dump"},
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
	{Level: LineageLevel, Name: "a reboot that waits for a selected copy", Fields: []string{"topology.HostProgress.Selected"}},
	{
		Level: LineageLevel, Name: "peers of a port", Fields: []string{"intent.Port.Peers"}, nameInHostError: "addresses of copies",
		usedBy: func(a intent.App) bool {
			return a.HasPeers() || slices.ContainsFunc(a.References(), func(r intent.Reference) bool { return ServiceOf(r) != r.App })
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
		Level: LineageLevel, Name: "certificate of a secret", Fields: []string{"intent.Secret.Certificate", "topology.PutCertificates.Rollout"},
		usedBy: func(a intent.App) bool { return len(declaredCertificates(a)) > 0 },
	},
	{Level: LineageLevel, Name: "run.pull", Fields: []string{"intent.Run.Pull"}},
	{Level: LineageLevel, Name: "place.holders", Fields: []string{"intent.Place.Holders"}},
	{Level: LineageLevel, Name: "level, heartbeat, body or allow_http of a notify", Fields: []string{
		"intent.Notify.Level", "intent.Notify.Heartbeat", "intent.Notify.Body", "intent.Notify.AllowHTTP",
	}},
	{Level: LineageLevel, Fields: []string{"topology.Chore.Saved", "topology.RecordChore.Saved"}},
	{Level: LineageLevel, Name: "append_only of a backup target", Fields: []string{"intent.BackupTarget.AppendOnly"}},
	{
		Level: LineageLevel, Name: "the id of a repository", Fields: []string{
			"topology.Command.RecordRepository", "topology.BackupTarget.RepositoryID", "topology.BackupTarget.Existed",
		},
	},
	{Level: LineageLevel, Name: "the limit LowerWithVolumes", Fields: []string{"intent.LiveLimits.LowerWithVolumes"}},
	{Level: LineageLevel, Fields: []string{"topology.Command.RecordLabels", "topology.Host.Labels"}},
	{Level: LineageLevel, Name: "a host block", Fields: []string{
		"intent.Intents.Hosts", "topology.Restore.HostBlocks", "topology.Command.DeleteHostBlock", "topology.Command.GiveSettings",
		"topology.stateSnapshot.HostBlocks", "topology.stateSnapshot.SettingsTurn", "topology.Host.Settings",
	}},
	{Level: LineageLevel, Name: "place.workers", Fields: []string{"intent.Place.Workers"}},
	{Level: LineageLevel, Name: "the setting workers or confined_reach", Fields: []string{"topology.Command.Boundaries", "topology.stateSnapshot.Boundaries"}},
	{Level: LineageLevel, Name: "volume restore", Fields: []string{"topology.Source.Kept"}},
	{Level: LineageLevel, Name: "to move the data of a copy that runs nowhere", Fields: []string{"topology.MoveCopy.Unplaced"}},
	{Level: LineageLevel, Fields: []string{
		"topology.Home.Lineage", "topology.StoreDataCheckpoints.Lineages", "topology.Source.Lineage", "topology.Source.Bytes",
		"topology.Transfer.Unplaced", "topology.Lease.RenewedAt", "topology.Alert.Warning", "topology.Alert.Cause",
	}},

	{Level: RepairLevel, Name: "local_repairs", Fields: []string{"intent.Host.LocalRepairs"}},
	{Level: RepairLevel, Name: "output of a reflex", Fields: []string{"intent.Reflex.Output"}},
	{Level: RepairLevel, Name: "an action that names a unit", Fields: []string{"topology.PutIntents.Units"}},
	{Level: RepairLevel, Name: "a size or requests in the condition of a reflex", Fields: []string{"topology.PutIntents.Conditions"}},
	{Level: RepairLevel, Name: "the action cordon()", Fields: []string{"topology.PutIntents.Cordons"}},
	{Level: RepairLevel, Name: "the setting self_cordon", Fields: []string{"topology.Command.SelfCordon", "topology.stateSnapshot.SelfCordonOff"}},
	{Level: RepairLevel, Name: "ganglion dismiss", Fields: []string{"topology.Command.Dismiss", "topology.Rollout.Dismissed", "topology.Home.DismissedLoss"}},
	{Level: RepairLevel, Fields: []string{"topology.Job.Failures"}},
	{
		Level: RepairLevel, Fields: []string{
			"topology.Restore.FormerMeshes", "topology.stateSnapshot.FormerMeshes",
			"topology.Source.Undoes", "topology.Source.Interrupts", "topology.Home.Replaced",
		},
	},
	{Level: RepairLevel, Fields: []string{"topology.Home.RestoreFailed", "topology.Applied.Pruned"}},
	{Level: RepairLevel, Name: "headers_secret or only_set of a notify", Fields: []string{"intent.Notify.HeadersSecret", "intent.Notify.OnlySet"}},
	{Level: RepairLevel, Fields: []string{"topology.Home.Began"}},
	{Level: RepairLevel, Name: "the restore of a dump into an app with peers", Fields: []string{"topology.OneOff.Load", "topology.App.Loaded"}},
	{
		Level: RepairLevel, Name: "backup verify", Fields: []string{
			"intent.Backup.Verify", "topology.OneOff.Proof", "topology.EndOneOff.Result", "topology.App.Proofs",
		},
	},

	{Level: BatchLevel, Name: "local_repair of a reflex", Fields: []string{"intent.Reflex.LocalRepair"}},
	{Level: BatchLevel, Name: "a nested list of actions", Fields: []string{"intent.Action.WithPrevious"}},
	{Level: BatchLevel, Name: "this form of a condition or a command of a reflex", Fields: []string{"topology.PutIntents.RuleForms"}},
	{Level: BatchLevel, Name: "verify.command with files_only", Fields: []string{"topology.PutIntents.FileTests", "topology.ProofResult.FilesTested"}},
	{Level: BatchLevel, Fields: []string{"topology.Proof.Skipped", "topology.App.FailedBackups", "topology.App.Overwritten"}},
	{Level: BatchLevel, Fields: []string{"topology.Command.Batch"}},
	{Level: BatchLevel, Name: "tree of a sense", Fields: []string{"intent.Sense.Tree"}},
	{
		Level: BatchLevel, Name: "run.before", Fields: []string{"intent.Run.Before"},
		usedBy: func(a intent.App) bool { return len(a.Run.Before) > 0 },
	},
	{Level: BatchLevel, Fields: []string{"topology.Placement.Departure", "topology.MoveCopy.Failed", "topology.Unfit.Why", "topology.UnfitHost.Why"}},

	{Level: WriterLevel, Name: "same_on_all_hosts of a mount", Fields: []string{"intent.Mount.SameOnAllHosts"}},
	{
		Level: WriterLevel, Name: "restart.limit = 0 without a job", Fields: []string{"topology.PutIntents.RunsOnce", "topology.Placement.Ended"},
		usedBy: intent.App.RunsOnce,
	},
	{Level: WriterLevel, Name: "a move with the files of $STATE_DIR", Fields: []string{
		"topology.MoveCopy.Files", "topology.Transfer.Files", "topology.AdvanceTransfer.Failed", "topology.Placement.FilesFrom",
	}},
	{Level: WriterLevel, Name: "move --empty of an app without volumes", Fields: []string{"topology.MoveCopy.LeavesFiles", "topology.Placement.LeavesFiles"}},
	{Level: WriterLevel, Name: "the home of a copy with a writable mount", Fields: []string{
		"topology.UpdatePlacements.Remember", "topology.App.LastHosts", "topology.DismissAppWarnings.MountHome", "topology.App.MountHomeKnown",
	}},
	{Level: WriterLevel, Name: "the restore of a large snapshot", Fields: []string{
		"topology.Command.StageRestore", "topology.Restore.Part", "topology.stateSnapshot.StagedRestore",
	}},
	{Level: WriterLevel, Fields: []string{"topology.Rollout.Guarded", "topology.SetRollout.UndoRevert", "topology.Home.FoundOlder"}},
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
