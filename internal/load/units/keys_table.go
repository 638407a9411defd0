package units

// newestSystemd is the last version of systemd whose keys are listed here. The first is 243.
const newestSystemd = 263

// knownKeys has the keys of services and timers, by section and kind.
var knownKeys = map[string]map[keyKind]map[string]bool{
	"Unit": {
		optionalValue: setOf(`Description FailureActionExitStatus IgnoreOnSnapshot JobTimeoutRebootArgument RebootArgument SourcePath
			SuccessActionExitStatus`),
		requiredValue: setOf(`CollectMode FailureAction JobTimeoutAction OnFailureIsolate OnFailureJobMode OnSuccessJobMode StartLimitAction
			StartLimitBurst SuccessAction`),
		boolean: setOf(`AllowIsolate DefaultDependencies IgnoreOnIsolate RefuseManualStart RefuseManualStop StopWhenUnneeded
			SurviveFinalKillSignal`),
		timeSpan:       setOf(`JobRunningTimeoutSec JobTimeoutSec StartLimitInterval StartLimitIntervalSec`),
		resettableList: setOf(`Documentation Tags`),
		growingList: setOf(`After Before BindTo BindsTo Conflicts JoinsNamespaceOf OnFailure OnSuccess PartOf PropagateReloadFrom
			PropagateReloadTo PropagatesReloadTo PropagatesStopTo ReloadPropagatedFrom Requires RequiresMountsFor RequiresOverridable
			Requisite RequisiteOverridable StopPropagatedFrom Upholds Wants WantsMountsFor`),
	},
	"Service": {
		optionalValue: setOf(`AppArmorProfile BPFDelegateAttachments BPFDelegateCommands BPFDelegateMaps BPFDelegatePrograms BindLogSockets
			BindNetworkInterface BlockIOWeight BusPolicy CPUPressureWatch CPUQuota CPUQuotaPeriodSec CPUSchedulingPolicy CPUSchedulingPriority
			CPUSetPartition CPUShares CPUWeight CacheDirectoryQuota Capabilities DefaultMemoryLow DefaultMemoryMin DefaultStartupMemoryLow
			DelegateSubgroup ExtensionImagePolicy Group IOPressureWatch IOSchedulingClass IOSchedulingPriority IOWeight IPCNamespacePath
			KillMode LogNamespace LogsDirectoryQuota ManagedOOMMemoryPressure ManagedOOMMemoryPressureDurationSec
			ManagedOOMMemoryPressureLimit ManagedOOMMemoryPressureLimitPercent ManagedOOMPreference ManagedOOMSwap MemoryHigh MemoryKSM
			MemoryLimit MemoryLow MemoryMax MemoryMin MemoryPressureWatch MemorySwapMax MemoryTHP MemoryZSwapMax MountAPIVFS MountFlags
			MountImagePolicy NUMAPolicy NetClass NetworkNamespacePath Nice OOMScoreAdjust PAMName PIDFile Personality PrivateMounts
			ProtectHostname RebootArgument RootDirectory RootHash RootHashSignature RootImage RootImagePolicy RootMStack RootVerity
			SELinuxContext SecureBits SetLoginEnvironment SmackProcessLabel StartupBlockIOWeight StartupCPUShares StartupCPUWeight
			StartupIOWeight StartupMemoryHigh StartupMemoryLow StartupMemoryMax StartupMemorySwapMax StartupMemoryZSwapMax StateDirectoryQuota
			SysVStartPriority SyslogIdentifier SystemCallErrorNumber TTYColumns TTYPath TTYRows TasksMax TimeoutAbortSec
			USBFunctionDescriptors USBFunctionStrings User UserNamespacePath UtmpIdentifier WorkingDirectory`),
		requiredValue: setOf(`BusName CacheDirectoryMode ConfigurationDirectoryMode DevicePolicy ExitType FailureAction
			FileDescriptorStoreMax FileDescriptorStorePreserve FinalKillSignal KeyringMode KillSignal LimitAS LimitCORE LimitCPU LimitDATA
			LimitFSIZE LimitLOCKS LimitMEMLOCK LimitMSGQUEUE LimitNICE LimitNOFILE LimitNPROC LimitRSS LimitRTPRIO LimitRTTIME LimitSIGPENDING
			LimitSTACK LogLevelMax LogRateLimitBurst LogsDirectoryMode NotifyAccess OOMPolicy PrivateBPF PrivatePIDs PrivateTmp PrivateUsers
			ProcSubset ProtectControlGroups ProtectHome ProtectProc ProtectSystem ReloadSignal Restart RestartKillSignal RestartMode
			RestartSteps RuntimeDirectoryMode RuntimeDirectoryPreserve Slice StandardError StandardInput StandardOutput StartLimitAction
			StartLimitBurst StateDirectoryMode SyslogFacility SyslogLevel TimeoutStartFailureMode TimeoutStopFailureMode TimerSlackNSec Type
			UMask UtmpMode WatchdogSignal`),
		boolean: setOf(`BlockIOAccounting CPUAccounting CPUSchedulingResetOnFork CacheDirectoryAccounting CoredumpReceive DynamicUser
			GuessMainPID IOAccounting IPAccounting IgnoreSIGPIPE LockPersonality LogsDirectoryAccounting MemoryAccounting
			MemoryDenyWriteExecute MemoryZSwapWriteback NoNewPrivileges NonBlocking PermissionsStartOnly PrivateDevices PrivateIPC
			PrivateNetwork ProtectClock ProtectKernelLogs ProtectKernelModules ProtectKernelTunables RemainAfterExit RemoveIPC
			RestrictRealtime RestrictSUIDSGID RootDirectoryStartOnly RootEphemeral SendSIGHUP SendSIGKILL StateDirectoryAccounting
			SyslogLevelPrefix TTYReset TTYVHangup TTYVTDisallocate TasksAccounting`),
		timeSpan: setOf(`CPUPressureThresholdSec IOPressureThresholdSec LogRateLimitIntervalSec MemoryPressureThresholdSec
			RestartMaxDelaySec RestartRandomizedDelaySec RestartSec RuntimeMaxSec RuntimeRandomizedExtraSec StartLimitInterval TimeoutCleanSec
			TimeoutSec TimeoutStartSec TimeoutStopSec WatchdogSec`),
		resettableList: setOf(`AllowedCPUs AllowedMemoryNodes AmbientCapabilities BPFProgram BindPaths BindReadOnlyPaths BlockIODeviceWeight
			BlockIOReadBandwidth BlockIOWriteBandwidth CPUAffinity CacheDirectory CapabilityBoundingSet ConfigurationDirectory CoredumpFilter
			Delegate DelegateNamespaces DeviceAllow DisableControllers Environment EnvironmentFile ExecCondition ExecPaths ExecReload
			ExecReloadPost ExecSearchPath ExecStart ExecStartPost ExecStartPre ExecStop ExecStopPost ExtensionDirectories ExtensionImages
			IODeviceLatencyTargetSec IODeviceWeight IOReadBandwidthMax IOReadIOPSMax IOUringFilter IOWriteBandwidthMax IOWriteIOPSMax
			IPAddressAllow IPAddressDeny IPEgressFilterPath IPIngressFilterPath ImportCredential InaccessibleDirectories InaccessiblePaths
			LUOSession LoadCredential LoadCredentialEncrypted LogExtraFields LogFilterPatterns LogsDirectory MountImages NFTSet NUMAMask
			NoExecPaths OOMRules OpenFile PassEnvironment ReadOnlyDirectories ReadOnlyPaths ReadWriteDirectories ReadWritePaths
			RefreshOnReload RestartForceExitStatus RestartPreventExitStatus RestrictAddressFamilies RestrictFileSystems RestrictNamespaces
			RestrictNetworkInterfaces RootImageOptions RuntimeDirectory SetCredential SetCredentialEncrypted SocketBindAllow SocketBindDeny
			StandardInputData StandardInputText StartupAllowedCPUs StartupAllowedMemoryNodes StateDirectory SuccessExitStatus
			SupplementaryGroups SystemCallArchitectures SystemCallFilter SystemCallLog TemporaryFileSystem UnsetEnvironment`),
		growingList: setOf(`Sockets`),
	},
	"Timer": {
		requiredValue:  setOf(`Unit`),
		boolean:        setOf(`DeferReactivation FixedRandomDelay OnClockChange OnTimezoneChange Persistent RemainAfterElapse WakeSystem`),
		timeSpan:       setOf(`AccuracySec RandomizedDelaySec RandomizedOffsetSec`),
		resettableList: setOf(`OnActiveSec OnBootSec OnCalendar OnStartupSec OnUnitActiveSec OnUnitInactiveSec`),
	},
}

// conditionNames are the keys of [Unit] that follow the word Condition or Assert.
var conditionNames = setOf(`ACPower Architecture CPUFeature CPUPressure CPUs Capability ControlGroupController Credential
	DirectoryNotEmpty Environment FileIsExecutable FileNotEmpty Firmware FirstBoot Fraction Group Host IOPressure KernelCommandLine
	KernelModuleLoaded KernelVersion MachineTag Memory MemoryPressure NeedsUpdate Null OSRelease PathExists PathExistsGlob
	PathIsDirectory PathIsEncrypted PathIsMountPoint PathIsReadWrite PathIsSocket PathIsSymbolicLink Security User Version
	Virtualization`)

// sharedLists are the keys that fill one list, so that an empty value of one resets the others too.
var sharedLists = []map[string]bool{
	setOf("OnActiveSec OnBootSec OnCalendar OnStartupSec OnUnitActiveSec OnUnitInactiveSec"),
	setOf("BindPaths BindReadOnlyPaths"),
	setOf("InaccessibleDirectories InaccessiblePaths"),
	setOf("ReadOnlyDirectories ReadOnlyPaths"),
	setOf("ReadWriteDirectories ReadWritePaths"),
	setOf("LoadCredential LoadCredentialEncrypted"),
	setOf("SetCredential SetCredentialEncrypted"),
	setOf("StandardInputData StandardInputText"),
}

// keyChoices has the values of the keys that take one of a few words. The word "yes" stands for each form of a boolean.
var keyChoices = map[string]string{
	"Type":                     "simple exec forking oneshot dbus notify notify-reload idle",
	"Restart":                  "no on-success on-failure on-abnormal on-watchdog on-abort always",
	"RestartMode":              "normal direct debug",
	"ExitType":                 "main cgroup",
	"KillMode":                 "control-group mixed process none",
	"NotifyAccess":             "none main exec all",
	"OOMPolicy":                "continue stop kill",
	"RuntimeDirectoryPreserve": "yes no restart on-success",
	"DevicePolicy":             "auto closed strict",
	"KeyringMode":              "inherit private shared",
	"PrivateBPF":               "yes no",
	"PrivateMounts":            "yes no",
	"PrivatePIDs":              "yes no",
	"PrivateTmp":               "yes no connected disconnected",
	"PrivateUsers":             "yes no self identity full managed",
	"ProcSubset":               "all pid",
	"ProtectControlGroups":     "yes no private strict",
	"ProtectHome":              "yes no read-only tmpfs",
	"ProtectProc":              "default noaccess invisible ptraceable",
	"ProtectSystem":            "yes no full strict",
}
