# Everything a contributor or CI runs. `make test` needs only Go. Only the target deps and its
# variants install anything, as root on Debian; elsewhere the tests that lack a program skip by name.
GO       ?= go
PKGS     ?= ./... ./.ci/gotest
BIN      ?= bin/ganglion
VERSION  ?= $(shell packaging/version.sh)
LDFLAGS  := -s -w -X main.version=$(VERSION)
LINT     := github.com/golangci/golangci-lint/v2/cmd/golangci-lint@v2.12.2
NFPM     := github.com/goreleaser/nfpm/v2/cmd/nfpm@v2.45.2
VULN     := golang.org/x/vuln/cmd/govulncheck@v1.10.0
FUZZTIME ?= 20s

SEED     ?= 1
SOAK     ?= 1h
ENDURANCE ?= 2h
CHURN    ?= 30m
HISTORY  ?= 3m
PAIRS    ?= 20
PARTIAL  ?= 8
HOSTS    ?= 1000
PROJECTS ?= integration/standin/testdata
TRIALS   ?= guide team symptoms language partial lives memory rebuild ingress servers replicas projects movein firewalls sites neighbours timers address docker life mutants qemu compose images daemons mirrors dumps pairs stream singletons safeguards cuts race release endurance

# Images, tools and earlier releases outlive a checkout here. tiertest.Cache has the same default.
export GANGLION_TEST_CACHE ?= $(if $(filter 0,$(shell id -u)),/var/cache,$(HOME)/.cache)/ganglion-test

.PHONY: build vet check quick test test-all test-rest test-prebuild test-pure test-realtime test-timed race trials lint vulncheck fuzz bench demo screenshots soak scale team mutants mirrors dumps pairs singletons safeguards cuts ingress replicas stream daemons images projects movein compose docker life address firewalls sites neighbours timers servers peers guide symptoms language partial lives memory rebuild endurance qemu package packages macos release deps clean

# Tests and tools are compiled as the binary is, so that they share one build cache with it.
# No target links debug data, so none is compiled.
export CGO_ENABLED := 0
export GOFLAGS += -trimpath -gcflags=all=-dwarf=false
# Compilers, linkers and linters need less CPU time with more memory.
build vet check lint deps mutants package packages macos: export GOGC ?= 400
soak: export RAPID_SEED = $(SEED)
soak pairs: export GANGLION_TEST_SEED = $(SEED)

# The tests of the full tier skip without this tag.
HEAVY = $(GO) test -tags=heavy

build:
	$(GO) build -ldflags '$(LDFLAGS)' -o $(BIN) ./cmd/ganglion

vet:
	@test -z "$$(gofmt -l .)" || { echo "gofmt: these files are not formatted:"; gofmt -l .; exit 1; }
	$(GO) vet -tags=heavy $(PKGS)

check: vet
	$(HEAVY) -count=1 ./integration/repository
	GOOS=darwin GOARCH=arm64 $(GO) build -ldflags '-s -w' -o /dev/null ./cmd/ganglion

# .ci/gotest runs the stages, and decides which test belongs to which.
GOTEST = $(GO) run ./.ci/gotest -seed $(SEED) -packages '$(PKGS)' -flags '$(TESTFLAGS)'
FULL_STAGES = prebuild vet lint pure realtime timed mission $(MORE_STAGES)

test:
	@echo "A first run compiles for some minutes."
	@$(GOTEST) quick mission

quick: test

test-all: deps
	$(GOTEST) $(FULL_STAGES)

# test-all without the tests that make test has just run whole.
test-rest: deps
	$(GOTEST) -rest $(FULL_STAGES)

test-prebuild test-realtime test-timed: test-%: deps
	$(GOTEST) $*

test-pure:
	$(GOTEST) vet lint pure

race:
	$(GOTEST) race

# The suites that CI leaves out, one after the other. The same command resumes an interrupted run.
trials:
	$(GO) run ./.ci/gotest -trials $(TRIALS)

lint:
	.ci/lint $(GO) run $(LINT) run $(PKGS)

# Known vulnerabilities in the code that the program can reach. It needs a network, or VULNFLAGS='-db file:///DIR'.
vulncheck:
	$(GO) run $(VULN) $(VULNFLAGS) ./cmd/ganglion

fuzz:
	@for pkg in $$($(GO) list $(PKGS)); do \
	  for f in $$($(HEAVY) -list '^Fuzz' $$pkg | grep '^Fuzz'); do \
	    echo "$$pkg $$f"; $(HEAVY) -run '^$$' -fuzz "^$$f$$" -fuzztime $(FUZZTIME) $$pkg || exit 1; \
	  done; \
	done

bench: deps-bench
	$(HEAVY) -run '^$$' -bench . -benchtime 1x -timeout 60m $(PKGS)

demo: build
	$(BIN) demo

# The generated parts of the manual, EVENTS.md and SECURITY.md.
.PHONY: docs
docs:
	$(HEAVY) -count=1 -run '^Test(ReferencePageMatches|ManualShowsRealOutput|EventReferenceMatches|DocsListThe|AccessToEveryRoute)' -p 1 \
	  ./cmd/ganglion/internal/cli ./intent/hcl ./agent ./internal/troubles ./events ./reflexes ./reflexes/senses -update
	$(HEAVY) -count=1 -run '^TestStrangersFindOnly/table' ./integration/install -update

# The pictures of the page in the docs, from a mesh that has run for HISTORY.
screenshots: deps
	$(HEAVY) -count=1 -run '^TestScreenshotsOfTheDashboardAreGenerated$$' -timeout 0 ./integration/dashboard -screenshots $(CURDIR)/docs/images -history $(HISTORY)

# All draw from a new seed, which SEED=N repeats. First the tests of make test-all with that seed.
# Then singletons under faults for SOAK, with the lease timers that meshes have; and
# what a freeze and the gate held, until it is held no more. Before that, ten
# thousand histories of the action budget, the freeze and the failure gate, and a hundred with whole agents.
# After it, a host whose disk fills up again and again, for SOAK, a thousand networks of copies, and service addresses through a hundred cuts.
soak pairs: SEED := $(shell od -An -N4 -tu4 /dev/urandom | tr -d " ")
soak: deps
	$(GOTEST) prebuild pure realtime mission
	GANGLION_TEST_SEED_FACTOR=10 $(HEAVY) -count=1 -v -run '^TestActionBudgetAndFreezeHoldUnderFaults$$' ./internal/mesh/leases
	GANGLION_TEST_SEED_FACTOR=100 $(HEAVY) -count=1 -run '^TestRuleActionsStayWithinTheActionBudgetUnderFaults$$' -timeout 2h ./integration/virtual
	GANGLION_TEST_SOAK=$(SOAK) $(HEAVY) -count=1 -v -run '^(TestSingletonsNeverRunTwiceAndComeBackUnderPairsOfFaults|TestFreezeAndMassFailureBlockAllRules)$$' -timeout 0 ./integration -safeguards
	GANGLION_TEST_SOAK=$(SOAK) $(HEAVY) -count=1 -v -run '^TestHostKeepsManagingCopiesOnAFullDiskAndRecovers$$' -timeout 0 ./agent
	GANGLION_TEST_NETWORKS=1000 $(HEAVY) -count=1 -v -run '^TestDeletedCopiesLeaveNoNetworkNamespacesOrLinksBehind$$' -timeout 0 ./integration
	GANGLION_TEST_CUTS=100 $(HEAVY) -count=1 -v -run '^TestServicesRecoverAfterAPartition$$' -timeout 0 ./integration

# The figures of docs/benchmarks.md: whole agents in virtual time, real agents among thousands of
# light hosts, and 200 real agents with half the CPU time that they want.
scale: deps
	GOGC=200 $(HEAVY) -count=1 -v -run '^TestLargeMeshSurvivesJoinStormRolloutAndRackLoss$$' -timeout 0 ./integration/virtual -scale $(HOSTS)
	$(HEAVY) -run '^$$' -bench '^Benchmark(Crowd|IdleCrowdBesideRelease)$$' -benchtime 1x -timeout 0 ./integration
	$(HEAVY) -count=1 -v -run '^TestMeshKeepsCopiesRunningUnderCPUStarvationAndRecovers$$' -timeout 0 ./integration -overload 200 -overload-for 1m

# All daemons of the cookbook, with both drivers; make test-all leaves the slow ones out. The first run installs them into an image.
daemons: deps
	$(HEAVY) -count=1 -v -run '^TestCookbook$$' -timeout 0 ./integration/nspawn -daemons

# How fast the address of the ingress, and one of a rule, move at a shutdown and return after a power cut.
address: deps
	$(HEAVY) -count=1 -v -run '^TestFloatingAddressMovesPromptlyOverShutdownsAndBoots$$' -timeout 0 $(TESTFLAGS) ./integration/install -address

# Own networks beside dockerd, ufw and firewalld of Debian 12 and 13. The first run installs Docker into two images.
firewalls: deps
	$(HEAVY) -count=1 -v -run '^TestContainerNetworksWorkAlongsideHostFirewalls$$' -timeout 0 $(TESTFLAGS) ./integration/install -firewalls

# docs/guide.md, typed on a laptop against fresh hosts with sshd; and ganglion add with the rpm and closed ports.
guide: deps
	$(HEAVY) -count=1 -v -run '^(TestCommandsOfTheGuideWorkFromALaptop|TestAddWithRPMAndFirewall)$$' -timeout 0 $(TESTFLAGS) ./integration/install -guide

# docs/team.md with 30 commits under load, two of them bad, and the return to release 3.
team: deps
	$(HEAVY) -count=1 -v -run '^TestTeamShips' -timeout 0 $(TESTFLAGS) ./integration/install -commits 30

# Each rule of examples/symptoms against its condition: on one host, on three, again, and cut off. Then common rules of other tools.
symptoms: deps
	$(HEAVY) -count=1 -v -run '^Test(EachLibraryRuleHandlesItsFaultOnRealHosts|TypicalMonitSaltAndPM2RulesWorkAsReflexes)$$' -parallel 4 -timeout 0 $(TESTFLAGS) ./integration/install -symptoms

# Drawn rules on real hosts, from a new seed: each scope with each action, and each variable.
language: SEED := $(shell od -An -N4 -tu4 /dev/urandom | tr -d " ")
language: deps
	GANGLION_TEST_SEED=$(SEED) $(HEAVY) -count=1 -v -run '^TestWholeLanguageOfRulesWorksOnRealHosts$$' -parallel 3 -timeout 0 $(TESTFLAGS) ./integration/install -language

# Faults of the network, the disk and copies that leave a host running: each alone, and PARTIAL pairs from a new seed.
# Then what their healing costs, on real hosts. Then twice a thousand histories in virtual time.
partial: SEED := $(shell od -An -N4 -tu4 /dev/urandom | tr -d " ")
partial: deps
	GANGLION_TEST_SEED=$(SEED) $(HEAVY) -count=1 -v -run '^TestMeshRecoversFromPartialFaultsOfNetworkDiskAndCopies$$' -parallel 4 -timeout 0 $(TESTFLAGS) ./integration/install -partial $(PARTIAL)
	$(HEAVY) -count=1 -v -run '^TestSelfHealingDoesNotMakeFaultsWorseOnRealHosts$$' -timeout 0 ./integration -harm
	GANGLION_TEST_SEED_FACTOR=100 $(HEAVY) -count=1 -run '^TestMeshStaysSafeAndSettlesUnderRandomNetworkAndDiskFaults$$' -timeout 0 ./integration/virtual
	GANGLION_TEST_SEED=$(SEED) GANGLION_TEST_SEED_FACTOR=100 $(HEAVY) -count=1 -run '^TestSelfHealingLosesNoMoreThanDoingNothingUnderRandomFaults$$' -timeout 0 ./integration/virtual

# Random lives of machines in virtual time, from a new seed. Then some on hosts with the deb, with the promised bound for subscribers.
lives: SEED := $(shell od -An -N4 -tu4 /dev/urandom | tr -d " ")
lives: deps
	GANGLION_TEST_SEED=$(SEED) GANGLION_TEST_SEED_FACTOR=50 $(HEAVY) -count=1 -run '^TestMeshSurvivesRandomMachineEvents$$' -timeout 0 ./integration/virtual
	$(HEAVY) -count=1 -v -run '^TestHostsSurviveRebootsRenamesAndNewSubnets$$' -timeout 0 ./integration/install -deaf 15s

# The recipe of docs/sites.md over WireGuard, with delay and an MTU of 1280.
sites: deps deps-sites
	$(HEAVY) -count=1 -v -timeout 0 $(TESTFLAGS) ./integration/sites -sites

# The deb beside networkd, NetworkManager, resolved and needrestart. The first run installs them into an image.
neighbours: deps
	$(HEAVY) -count=1 -v -run '^TestCoexistsWithOtherHostSoftware$$' -timeout 0 $(TESTFLAGS) ./integration/install -neighbours

# Converted units beside the originals, with a host that is off while their timers are due.
timers: deps
	$(HEAVY) -count=1 -v -run '^TestConvertedUnitsLiveLikeTheOriginals$$' -timeout 0 $(TESTFLAGS) ./integration/install -miss-timers

# Singletons under 200 pairs of faults; make test-all takes each of the 36 combinations once.
singletons: deps
	$(HEAVY) -count=1 -v -run '^TestSingletonsNeverRunTwiceAndComeBackUnderPairsOfFaults$$' -timeout 0 ./integration -pairs 200

# The action budget, the freeze and the failure gate on real agents; make test-all proves them in virtual time.
safeguards: deps
	$(HEAVY) -count=1 -v -run '^(TestActionBudgetHoldsAcrossPartitions|TestFreezeAndMassFailureBlockAllRules)$$' -timeout 0 ./integration -safeguards

# Service addresses through a hundred cuts in virtual time; make test-all has 25.
cuts:
	GANGLION_TEST_SEED_FACTOR=4 $(HEAVY) -count=1 -v -run '^TestServicesRecoverAfterAPartition$$' ./integration/virtual

# The shop behind the ingress, under 20,000 requests: a rolling update, an upgrade, and a reboot of each host.
ingress: deps
	$(HEAVY) -count=1 -v -run '^TestExampleShopKeepsServingHTTPSThroughUpdatesAndHostFailures$$' -timeout 0 ./integration/install -ingress

# One mesh with all features under deploys and faults for ENDURANCE, from a new seed. Each round leaves a bug report in bin/_artifacts.
endurance: SEED := $(shell od -An -N4 -tu4 /dev/urandom | tr -d " ")
endurance: deps
	@mkdir -p bin
	GANGLION_TEST_SEED=$(SEED) $(GO) test -C integration/install -tags=heavy -count=1 -v -run '^TestHoursOfDeploysAndFaultsLeakNoResourcesAndLoseNoWrites$$' -timeout 0 -artifacts -outputdir $(CURDIR)/bin -endurance $(ENDURANCE)

# The leader's memory under twenty times the writes of endurance, for CHURN.
memory: deps
	$(HEAVY) -count=1 -v -run '^TestLeaderMemoryLevelsOff$$' -timeout 0 ./integration -churn $(CHURN)

# A mesh of 10,000 apps with ten versions each comes back from its backup, and one of 256 MiB from its snapshot. It needs 8 GB of memory.
rebuild: deps
	$(HEAVY) -count=1 -v -run '^TestLargestMesh' -timeout 0 ./integration -rebuild-apps 10000

# The same requests through nginx and through the ingress, to Debian's application servers. Then servers that close their connections.
servers: deps-servers
	$(HEAVY) -count=1 -v -run '^Test(IngressFailsNoMoreRequestsThanNginxForRealAppServers|RealServersThatCloseConnectionsLoseNoSessionAndNoCall)$$' -parallel 9 -timeout 0 $(TESTFLAGS) ./integration/https -servers

# The shop on examples/postgres, through faults and changes. STEPS is an expression that chooses steps.
replicas: deps
	$(HEAVY) -count=1 -v -run '^TestShopOnAReplicatedDatabaseKeepsConfirmedOrdersUnderFaults$$' -timeout 0 ./integration/install -replicas='$(or $(STEPS),.)'

# Durable consumers in a mesh of five, with a cut of two minutes and an absence of ten; make test-all has a short one.
stream: deps
	$(HEAVY) -count=1 -v -run '^TestDurableConsumersGetEveryEvent$$' -timeout 0 ./integration/subscribers -absence 10m

# Operations on data together with faults, from a new seed: 300 histories in virtual time, and twice PAIRS on real agents.
pairs: deps
	GANGLION_TEST_SEED_FACTOR=$(or $(GANGLION_TEST_SEED_FACTOR),20) $(HEAVY) -count=1 -run '^Test(Histories|FirstSuggestedCommand)' -timeout 0 ./integration/pairs
	GANGLION_TEST_SEED_FACTOR=1 $(HEAVY) -count=1 -v -run '^TestRealAgentsKeep' -parallel 10 -timeout 0 ./integration/pairs -real $(PAIRS)

# Fifty mirrors each of PostgreSQL and SQLite under writes; make test-all opens three.
# Before that, 10,000 rounds under a watch of the disk are compared with a full read.
mirrors: deps
	$(HEAVY) -count=1 -v -run '^TestWatchedRoundsEqualAFullReadUnderMixedWrites$$' -timeout 0 ./internal/data/transfer -watch-rounds 5000
	GANGLION_TEST_MIRRORS=50 $(HEAVY) -count=1 -v -run '^TestBackupsOfMirroredDatabasesAreConsistentUnderWrites$$' -timeout 0 ./integration/install

# PostgreSQL of 10 GB with 2 GB free is dumped and restored; make test-all takes 10 MB. It needs 40 GB.
# Before that, the cookbook's dump of MariaDB is proved and restored.
dumps: deps deps-dumps
	$(HEAVY) -count=1 -v -run '^TestDocumentedMariaDBDumpRecipeBacksUpAndRestores$$' -timeout 0 ./integration -mariadb
	$(HEAVY) -count=1 -v -run '^TestPostgreSQLIsDumpedUnderWritesAndRestoredOnAnotherHost$$' -timeout 0 ./integration -dump-mb 10240

# All nine container images, with both drivers; make test-all runs five of them.
images: deps
	$(HEAVY) -count=1 -p=1 -v -run '^TestImages' -timeout 0 ./integration ./integration/nspawn -all-images

# Three Compose projects of real software, in images that buildah makes, on one host and on three.
projects: deps
	$(HEAVY) -count=1 -v -run '^TestThreeComposeProjectsOfRealSoftwareRunSideBySide$$' -timeout 0 ./integration/projects -projects

# WordPress moves in from dockerd, lives on three hosts and moves back; and volumes come from each engine.
movein: deps deps-compose
	$(HEAVY) -count=1 -v -run '^(TestWordPressMigratesFromDockerAndBack|TestVolumesAreImportedFromEachContainerEngine)$$' -timeout 0 ./integration/projects -movein $(abspath bin/docker-compose/bin/docker-compose)

# Each project in the directory PROJECTS, against the reading of compose-go: first our reader, then on a
# real mesh of three hosts with stand-in images, twice. TESTFLAGS may have -only PATTERN and -hosts N.
compose: deps
	$(HEAVY) -count=1 -run '^TestReadsADirectory' ./internal/load/compose/model -projects $(abspath $(PROJECTS))
	$(HEAVY) -count=1 -v -run '^TestComposeProjectsRunAsDeclaredOrAreRefusedCleanly$$' -parallel 3 -timeout 0 ./integration/standin -hosts 3 -projects $(abspath $(PROJECTS)) $(TESTFLAGS)

# A probe in one image, under Debian's dockerd and under the process driver. The engine has namespaces of its own.
docker: deps-docker
	$(HEAVY) -count=1 -v -run '^TestImageSeesTheSameEnvironmentAsUnderDocker$$' ./internal/workload/process -docker

# Random edits and the life of one project, under docker compose and under ganglion. The engine has namespaces of its own.
life: deps deps-compose
	$(HEAVY) -count=1 -run '^(TestRandomProjectEditsMatchAModelOfCompose|TestProjectKeepsItsFilesInAFailover)$$' -timeout 0 ./cmd/ganglion/internal/cli -edits 100 -edits.seed $$(date +%s) -failovers 20
	$(HEAVY) -count=1 -v -run '^Test(ProjectLifecycle|ModelOfProjectEdits)MatchesRealDockerCompose$$' -timeout 0 ./integration/projects -edits.seed $$(date +%s) -compose $(abspath bin/docker-compose/bin/docker-compose)

# The table of docs/benchmarks.md beside Docker Swarm and Nomad. SIDES is an expression that chooses columns.
peers: deps-peers
	$(HEAVY) -v -run '^$$' -bench '^BenchmarkPeers$$/($(or $(SIDES),.))' -benchtime 1x -timeout 0 ./integration/peers -peers -nomad $(abspath bin/nomad/bin/nomad) $(TESTFLAGS)

# Limits under cgroup version 2, WireGuard, the disk watch of mirrors and an arm64 host, on Debian kernels in an emulator.
qemu: deps-qemu
	$(HEAVY) -count=1 -v -timeout 0 $(TESTFLAGS) ./integration/qemu -qemu

# Seeded bugs of the machinery of rollouts and drains, of addresses that hosts take over,
# of the lineage of data, and of what holds reflexes back, each of which tests must catch.
mutants:
	$(HEAVY) -count=1 -v -run '^TestSeededBugsAreCaught$$' -timeout 0 ./consensus/planner ./internal/network/floating ./internal/data/volumes ./internal/mesh/leases ./agent/internal/reflexer ./reflexes ./integration/virtual -mutants

# One package for this machine, in dist/.
package:
	ARCHS=$$($(GO) env GOHOSTARCH) FORMATS=$$(command -v dpkg >/dev/null && echo deb || echo rpm) \
	  NFPM=$(NFPM) VERSION=$(VERSION) packaging/build.sh

packages:
	NFPM=$(NFPM) VERSION=$(VERSION) packaging/build.sh

# The client for macOS, in dist/.
macos:
	for arch in arm64 amd64; do \
	  GOOS=darwin GOARCH=$$arch $(GO) build -ldflags '$(LDFLAGS)' -o dist/ganglion-darwin-$$arch ./cmd/ganglion || exit 1; \
	done

release: packages macos

deps:
	@packaging/test-deps.sh

# The programs that only one trial or benchmark needs.
deps-%:
	@packaging/test-deps.sh $*

clean:
	rm -rf bin dist
