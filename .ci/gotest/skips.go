package main

import (
	"strings"
)

const noHistory = "needs the history of the repository: an archive of the source has none"

// maySkip are the tests that no one machine can run all of, by package and the
// beginning of their names.
var maySkip = []struct{ pkg, test, why string }{
	{"internal/workload/systemd", "", "needs systemd as PID 1: integration/nspawn runs these tests on a booted host"},
	{"internal/workload/process", "TestCgroupV1", "needs cgroup v1 and no swap"},
	{"internal/workload/process", "TestThrottle", "needs the cpu controller of cgroups"},
	{"internal/workload/process", "TestRestartedAgentReusesItsBaseCgroup", "needs a controller of cgroup v2"},
	{"internal/workload/hook", "TestTimeout", "needs a cgroup v2 in which groups can be made"},
	{"internal/workload/hook", "TestStaleCgroupsAreRemoved", "needs a cgroup v2 in which groups can be made"},
	{"integration/nspawn", "TestReflexThrottlesAUnit", "needs the cpu controller of cgroup version 1"},
	{"agent", "TestReflexThrottles", "needs the cpu controller of cgroups"},
	{"agent", "TestThrottleEndsWithItsProcessOrRuleButNotDuringAFreeze", "needs the cpu controller of cgroups"},
	{"internal/data/restic", "TestRoundTripOnS3", "needs minio, which Debian lacks: make deps installs it where micromamba is"},
	{"internal/data/restic", "TestSuitePassesWithTheNewestRestic", "needs the newest restic, which Debian lacks: make deps installs it where micromamba is"},
	{"integration/install", "TestBackupsOfMirroredDatabasesAreConsistentUnderWrites/S3", "needs minio, which Debian lacks: make deps installs it where micromamba is"},
	{"internal/packages/signature", "TestMinisign", "needs minisign: testdata holds signatures that it made"},
	{"consensus/planner", "TestSeededBugsAreCaught", "builds the package once for each of them: make mutants runs it"},
	{"internal/network/floating", "TestSeededBugsAreCaught", "builds the package once for each of them: make mutants runs it"},
	{"internal/mesh/leases", "TestSeededBugsAreCaught", "builds the package once for each of them: make mutants runs it"},
	{"agent/internal/reflexer", "TestSeededBugsAreCaught", "builds the package once for each of them: make mutants runs it"},
	{"reflexes", "TestSeededBugsAreCaught", "builds the package once for each of them: make mutants runs it"},
	{"integration/virtual", "TestSeededBugsAreCaught", "builds the package once for each of them: make mutants runs it"},
	{"internal/data/volumes", "TestSeededBugsAreCaught", "builds the package once for each of them: make mutants runs it"},
	{"integration/pairs", "TestRealAgentsKeepDataInvariantsUnderRandomOperations", "takes minutes: make pairs runs it"},
	{"integration/pairs", "TestRealAgentsKeepEachWayOfDataUnderRandomOperations", "takes minutes: make pairs runs it"},
	{"integration", "TestDocumentedMariaDBDumpRecipeBacksUpAndRestores", "needs MariaDB: make dumps runs it"},
	{"integration", "TestActionBudgetHoldsAcrossPartitions", "takes minutes: make safeguards runs it"},
	{"integration", "TestFreezeAndMassFailureBlockAllRules", "takes minutes: make safeguards runs it"},
	{"integration", "TestAgentFirewallDoesNotCutOffVMsOnAHostBridge", "needs the module br_netfilter"},
	{"internal/workload/output", "TestFailedRotationTruncatesTheLogAndReturnsAnError", "needs an ordinary user"},
	{"reflexes/senses", "TestUnits", "needs systemd as PID 1: integration/nspawn runs these tests on a booted host"},
	{"reflexes/senses", "TestBusyCPUsRaiseTheReportedCPUPressure", "needs a kernel that knows pressure, and one that tells of it"},
	{"internal/lib/procfs", "TestProcFilesOfTheRunningKernelAreParsed", "needs a kernel that knows pressure"},
	{"reflexes/senses", "TestKernelLog", "needs a kernel log that may be read: containers have none"},
	{"reflexes/senses", "TestOOMKillInASharedCgroupIsAttributedByTheKernelLog", "needs a kernel log that may be read: containers have none"},
	{"internal/workload/process", "TestImageSeesTheSameEnvironmentAsUnderDocker", "needs dockerd: make docker runs it"},
	{"integration/install", "TestContainerNetworksWorkAlongsideHostFirewalls", "takes minutes: make firewalls runs it"},
	{"integration/install", "TestCoexistsWithOtherHostSoftware", "takes minutes: make neighbours runs it"},
	{"integration/install", "TestFloatingAddressMovesPromptlyOverShutdownsAndBoots", "takes minutes: make address runs it"},
	{"integration/install", "TestCommandsOfTheGuideWorkFromALaptop", "takes minutes: make guide runs it"},
	{"integration/install", "TestAddWithRPMAndFirewall", "takes minutes: make guide runs it"},
	{"integration/install", "TestExampleShopKeepsServingHTTPSThroughUpdatesAndHostFailures", "takes minutes: make ingress runs it"},
	{"integration", "TestLargestMeshRefusesToGrowAndIsRestored", "takes minutes: make rebuild runs it"},
	{"integration", "TestLargestMeshIsRebuiltFromItsBackup", "takes minutes: make rebuild runs it"},
	{"integration", "TestLeaderMemoryLevelsOff", "takes minutes: make memory runs it"},
	{"integration/install", "TestEachLibraryRuleHandlesItsFaultOnRealHosts", "takes minutes: make symptoms runs it"},
	{"integration/install", "TestTypicalMonitSaltAndPM2RulesWorkAsReflexes", "takes minutes: make symptoms runs it"},
	{"integration/install", "TestWholeLanguageOfRulesWorksOnRealHosts", "takes minutes: make language runs it"},
	{"integration", "TestSelfHealingDoesNotMakeFaultsWorseOnRealHosts", "takes minutes: make partial runs it"},
	{"integration/install", "TestMeshRecoversFromPartialFaultsOfNetworkDiskAndCopies", "takes minutes: make partial runs it"},
	{"integration/install", "TestHoursOfDeploysAndFaultsLeakNoResourcesAndLoseNoWrites", "takes hours: make endurance runs it"},
	{"integration/https", "TestIngressFailsNoMoreRequestsThanNginxForRealAppServers", "takes minutes: make servers runs it"},
	{"integration/https", "TestRealServersThatCloseConnectionsLoseNoSessionAndNoCall", "needs uWSGI and nginx: make servers runs it"},
	{"integration/install", "TestShopOnAReplicatedDatabaseKeepsConfirmedOrdersUnderFaults", "takes minutes: make replicas runs it"},
	{"integration/projects", "TestThreeComposeProjectsOfRealSoftwareRunSideBySide", "takes minutes: make projects runs it"},
	{"integration/projects", "TestWordPressMigratesFromDockerAndBack", "takes minutes: make movein runs it"},
	{"integration/projects", "TestVolumesAreImportedFromEachContainerEngine", "takes minutes: make movein runs it"},
	{"integration/projects", "TestProjectLifecycleMatchesRealDockerCompose", "needs dockerd and docker compose: make life runs it"},
	{"integration/projects", "TestModelOfProjectEditsMatchesRealDockerCompose", "needs dockerd and docker compose: make life runs it"},
	{"integration/sites", "", "takes minutes: make sites runs it"},
	{"integration/qemu", "", "takes minutes of emulation: make qemu runs it"},
	{"integration/dashboard", "TestScreenshotsOfTheDashboardAreGenerated", "writes into the docs: make screenshots runs it"},
	{"integration", "TestBuildReleases", noHistory},
	{"integration", "TestHostsOfTwoReleasesMix", noHistory},
	{"integration", "TestReapplyingAProjectOfAnEarlierReleaseRestartsNoCopy", noHistory},
	{"integration", "TestBackupsWrittenByEarlierReleasesCanBeRestored", noHistory},
	{"integration", "TestHostSettingsReachAllHostsOfAMixedReleaseMesh", noHistory},
	{"integration/pairs", "TestBuildReleases", noHistory},
	{"integration/pairs", "TestMirroredDataSurvivesAPowerLossDuringARollingUpgrade", noHistory},
	{"integration/https", "TestBuildReleases", noHistory},
	{"integration/https", "TestUpgradeKeepsWhatTheLastReleaseWrote", noHistory},
	{"integration", "TestReflexDrainsItsHostWhenTheLeaderRunsAnotherRelease", noHistory},
	{"integration/repository", "TestCommitsOfReleasesAndFormatsAreInTheHistory", noHistory},
}

// skipped is a test that did not run, with what it said.
type skipped struct{ pkg, test, why string }

func (s skipped) String() string { return s.pkg + " " + s.test + ": " + s.why }

func (s skipped) may() bool {
	for _, m := range maySkip {
		if s.pkg == m.pkg && strings.HasPrefix(s.test, m.test) {
			return true
		}
	}
	return false
}

// reason is the last message of a test that skipped, in one line.
func reason(said string) string {
	_, why, _ := strings.Cut(said[max(strings.LastIndex(said, ".go:"), 0):], ": ")
	why, _, _ = strings.Cut(why, "\n")
	return why
}
