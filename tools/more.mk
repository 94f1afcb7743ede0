# The targets that few people need, which "make help-more" lists. The Makefile includes this file.

##@ More tests

# This run overwrites the results of "make test", so tools/rest.sh reads a copy.
.PHONY: test-slow
test-slow: export COFFER_TESTS = ci
test-slow: need-slow ## after "make test", run all other tests but the nightly ones, as CI does; needs root, npm and micromamba
	@$(COMPILER) list -test -export $(PACKAGES) >/dev/null
	@$(SLOW_TEST) -exec '$(CURDIR)/tools/rest.sh $(CURDIR)/.cache/short.json'

.PHONY: slowest
slowest: ## list the slowest tests of the last run of the tests
	@$(TOOLS)/gotestsum tool slowest --jsonfile .cache/test.json --num 30

.PHONY: cover
cover: need-test $(TOOLS)/minio ## print each package's coverage by the short tests, including the programs they start
	tools/cover.sh go test -short -count=1 $(TEST_FLAGS) $(LONGEST_FIRST) $(PACKAGES)

.PHONY: test-reader
test-reader: need-reader all ## check the independent reader against coffer, and coffer against later formats; needs root
	reader/try.sh
	reader/newer.sh

.PHONY: test-kernel
test-kernel: .cache/guest/root.img ## pull disks, cut the power and hang shares in a guest with a real kernel (ACCEL=kvm)
	go test -vet=off -tags kernel,$(TAGS) -count=1 -timeout 40m -v ./test/kernel

.PHONY: test-kubernetes
test-kubernetes: images .cache/kubernetes/bin/kubelet $(TOOLS)/minio $(TOOLS)/mc ## fail the S3 gateway over on a real Kubernetes node; needs root and cgroup v1
	@.ci/need busybox-static containerd containernetworking-plugins curl iproute2 iptables runc
	go test -tags kubernetes,$(TAGS) -count=1 -timeout 30m -v -exec $(CURDIR)/test/kubernetes/cluster.sh ./test/kubernetes

# Code that only Linux calls looks unused elsewhere.
CROSS_LINT := $(TOOLS)/golangci-lint run --disable unused

cross cross-windows: export CGO_ENABLED = 0

# Only compile errors matter here, and the compiler is much faster without optimization.
UNOPTIMIZED := GOFLAGS="$(GOFLAGS) '-gcflags=all=-N -l -dwarf=false'"

# "make check" lints the files that Linux builds, and type-checks all code and tests for Windows. That leaves these packages.
WITH_OTHER_FILES = $(shell go list -f '{{if .IgnoredGoFiles}}{{.Dir}}{{end}}' ./...)
ON_WINDOWS = $(shell GOOS=windows CGO_ENABLED=0 go list -f '{{if .GoFiles}}{{.Dir}}{{end}}' ./...)

.PHONY: cross-windows
cross-windows: $(TOOLS)/golangci-lint ## lint the code for Windows
	@GOOS=windows GOGC=400 $(UNOPTIMIZED) $(CROSS_LINT) --tests=false $(filter $(ON_WINDOWS),$(WITH_OTHER_FILES))

.PHONY: cross
cross: cross-windows ## also build for the other systems, and lint for macOS and WebAssembly
	GOOS=windows $(UNOPTIMIZED) $(COMPILER) build -o /dev/null ./cmd/coffer
	GOOS=linux GOARCH=arm64 $(UNOPTIMIZED) $(COMPILER) build -o /dev/null ./cmd/coffer
	GOOS=freebsd $(UNOPTIMIZED) $(COMPILER) build -o /dev/null ./cmd/coffer
	GOOS=darwin GOARCH=arm64 $(UNOPTIMIZED) $(COMPILER) build -o /dev/null ./cmd/coffer
	GOOS=darwin GOARCH=arm64 $(UNOPTIMIZED) $(CROSS_LINT)
	GOOS=js GOARCH=wasm $(CROSS_LINT) ./cmd/coffer-restore

.PHONY: test-release
test-release: need-full .cache/debian.tar ## run what the nightly tests leave out: all random rounds, signed releases, Android, Kotlin, and -race on the slow tests
	@.ci/need libc6-arm64-cross qemu-user
	$(GOTESTSUM) -- -tags exhaustive,$(TAGS) $(TEST_FLAGS) -timeout 0 -p 2 -parallel 3 $(PACKAGES)
	$(RACE_TEST) -timeout 0 -skip Stories $(RACE_PACKAGES)

##@ Randomized searches

.PHONY: stories
stories: SEED ?= 101
stories: DURATION ?= 1h
stories: ## run random usage scenarios ("stories") against the CLI and the service; prints each failure as one line (SEED=n DURATION=1h OFTEN='wipe rescue')
	go test -count=1 -timeout 0 -v -run '^TestStories$$' ./test/story \
	  -args -story.seed=$(SEED) -story.time=$(DURATION) -story.often='$(OFTEN)'

.PHONY: story
story: ## replay one story and show coffer's output (STORY='backup, wipe, lose')
	go test -count=1 -v -run '^TestStories$$' ./test/story -args -story='$(or $(STORY),backup)'

.PHONY: phone-stories
phone-stories: SEED ?= 101
phone-stories: DURATION ?= 1h
phone-stories: ## run random stories of two phones with unreliable storage; prints each failure as one line (SEED=n DURATION=1h)
	go test -count=1 -timeout 0 -v -run '^TestPhoneStories$$' ./appbackup \
	  -args -story.seed=$(SEED) -story.time=$(DURATION)

.PHONY: phone-story
phone-story: ## replay one story of two phones and show each call (STORY='chat 0, rollback 0, restore 1')
	go test -count=1 -v -run '^TestPhoneStories$$' ./appbackup -args -story='$(or $(STORY),chat 0)'

.PHONY: test-watch
test-watch: SEED ?= 3
test-watch: ROUNDS ?= 10000
test-watch: ## random operations on a watched folder; each backup of the changed paths must equal a full scan (SEED=n ROUNDS=n)
	go test -count=1 -timeout 0 -v -run '^TestChangedPathsEqualFullScan$$' ./daemon -args -watch.seed=$(SEED) -watch.rounds=$(ROUNDS)

.PHONY: chaos
chaos: ROUNDS ?= 3
chaos: FLOOD ?= 1m
chaos: ## the vault under kill -9, partitions, full and restored disks, floods, midnights, changing servers, and a hostile server (ROUNDS=3 FLOOD=1m)
	@.ci/need softhsm2 iproute2
	go test -tags exhaustive,$(TAGS) -count=1 -timeout 0 -v ./test/chaos -args -rounds=$(ROUNDS) -flood=$(FLOOD)

.PHONY: chaos-backup
chaos-backup: SEED ?= 1
chaos-backup: ROUNDS ?= 10000
chaos-backup: KILLS ?= 200
chaos-backup: DURATION ?= 10m
chaos-backup: $(TOOLS)/minio ## machines that back up, prune, delete and forge in random order, wrong clocks, and kill -9 (SEED=n ROUNDS=10000 KILLS=200 DURATION=10m)
	go test -count=1 -timeout 0 -v -run TestWorlds ./backup/maintenance -args -worlds=$(ROUNDS) -worlds-seed=$(SEED)
	go test -count=1 -timeout 0 -v -run 'TestUnreliableBackend|TestHostileMachine' ./backup -args -rounds=400 -rounds-seed=$(SEED)
	go test -count=1 -timeout 0 -v -run 'TestKilledAtRandom|TestTwoWritersAndPruner' ./test/e2e -args -seed=$(SEED) -kills=$(KILLS) -duration=$(DURATION)

.PHONY: test-pairs
test-pairs: ## run each writing operation at every storage call of each other one, also with kills (PAIRS='purge/move')
	go test -count=1 -timeout 0 -v -run '^TestPairs$$/$(PAIRS)' ./test/pairs -args -pairs.all

# The mount namespace hides the soak's disk from other tests, and theirs from the soak.
.PHONY: soak
soak: SEED ?= 1
soak: RUNS ?= 4
soak: DURATION ?= 30m
soak: need-test $(TOOLS)/minio $(TOOLS)/rclone $(PACKAGING) ## the whole system as released, under random commands and faults; needs root (RUNS=4 DURATION=30m SEED=n)
	unshare --mount go test -count=1 -timeout 0 -v ./test/soak -args -soak.runs=$(RUNS) -soak.time=$(DURATION) -soak.seed=$(SEED)

.PHONY: chaos-s3
chaos-s3: SEED ?= 1
chaos-s3: OPS ?= 10000
chaos-s3: TAKEOVERS ?= 30
chaos-s3: need-test $(TOOLS)/minio ## the S3 gateway under kill -9, late requests, a move and takeovers (SEED=n OPS=10000 TAKEOVERS=30)
	go test -count=1 -timeout 0 -v -run TestEndpointKilled ./test/e2e -args -seed=$(SEED) -ops=$(OPS)
	go test -count=1 -timeout 0 -v -run TestEndpointLinearizable ./test/e2e -args -seed=$(SEED) -takeovers=$(TAKEOVERS)

.PHONY: chaos-disks
chaos-disks: CUTS ?= 40
chaos-disks: SEED ?= 1
chaos-disks: .cache/guest/root.img ## pulled cables and power cuts at any write; on NTFS only after the last one (CUTS=40 SEED=n ACCEL=kvm)
	go test -tags kernel,$(TAGS) -count=1 -timeout 0 -v -run TestCuts ./test/kernel -args -cuts=$(CUTS) -seed=$(SEED) \
	  -anytime -only=fat32,exfat,ext4,luks
	go test -tags kernel,$(TAGS) -count=1 -timeout 0 -v -run TestCuts ./test/kernel -args -cuts=$(CUTS) -seed=$(SEED) -only=ntfs

.PHONY: chaos-sectors
chaos-sectors: MEGABYTES ?= 1000
chaos-sectors: SECTORS ?= 100
chaos-sectors: SEEDS ?= 20
chaos-sectors: .cache/guest/root.img ## recover from ext4 and exFAT with bad sectors, with and without parity (MEGABYTES=1000 SECTORS=100 SEEDS=20 ACCEL=kvm)
	go test -tags kernel,$(TAGS) -count=1 -timeout 0 -v -run TestScatteredSectors ./test/kernel -args \
	  -megabytes=$(MEGABYTES) -sectors=$(SECTORS) -seeds=$(SEEDS)

.PHONY: chaos-hsm
chaos-hsm: KILLS ?= 500
chaos-hsm: ## kill -9 while SoftHSM logs in, evaluates and is provisioned (KILLS=500)
	@.ci/need softhsm2
	COFFER_HSM_KILLS=$(KILLS) go test -count=1 -timeout 0 -v -run Killed ./hsm

FUZZTIME ?= 60s

.PHONY: fuzz
fuzz: ## run each fuzz target for FUZZTIME
	@grep -rl --include='*_test.go' '^func Fuzz' . | while read -r file; do \
	  sed -n 's/^func \(Fuzz[A-Za-z0-9_]*\)(.*/\1/p' "$$file" | while read -r name; do \
	    echo "fuzz: $$(dirname "$$file") $$name"; \
	    said=$$(go test -run '^$$' -fuzz "^$$name\$$" -fuzztime $(FUZZTIME) -fuzzminimizetime 1s \
	      "$$(dirname "$$file")" </dev/null 2>&1) || { echo "$$said"; exit 1; }; \
	    grep 'execs:' <<<"$$said" | tail -n 1 || { echo "$$said"; echo "fuzzing never began: raise FUZZTIME"; exit 1; }; \
	  done || exit 1; \
	done

##@ Benchmarks

.PHONY: bench-backup
bench-backup: ## coffer against restic over the same MinIO (ARGS="-scale 0.1 -reps 1" for a quick run)
	@.ci/need sqlite3
	go run ./test/bench/backup $(ARGS)

.PHONY: bench-retention
bench-retention: ## the space and time that 30 days of hourly snapshots cost (ARGS="-scale 0.1 -reps 1" for a quick run)
	@.ci/need sqlite3
	go run ./test/bench/retention $(ARGS)

.PHONY: bench-history
bench-history: ## CPU time, requests and bytes with 40 and 1,500 snapshots of a mail folder (ARGS="-coffer /path/to/coffer" measures another build)
	go run ./test/bench/history $(ARGS)

.PHONY: bench-commands
bench-commands: ## imports, copies, checks, find, mount, purge and more against restic, 20 ms from the target (ARGS="-sizes small")
	@.ci/need fuse3 rclone
	go run ./test/bench/commands $(ARGS)

.PHONY: bench-web
bench-web: ## the time for the web UI's pages with 200,000 files and 720 snapshots (ARGS="-web.keep DIR" reuses the history)
	go test -timeout 0 -run '^$$' -bench Pages -benchtime 3s ./app/web -args $(ARGS)

.PHONY: bench-s3
bench-s3: ## the S3 gateway against rclone serve s3 over crypt, both over MinIO
	go test ./proxy -run '^$$' -bench MillionKeys -benchtime 1x | grep -E '^ratio|^---|^ok|FAIL'
	go run ./test/bench/s3 $(ARGS)

.PHONY: bench-takeover
bench-takeover: ON ?= minio|synthetic
bench-takeover: $(TOOLS)/minio ## a new S3 gateway takes over a million objects at 120 Mbit/s (ON=synthetic ARGS="-takeover.objects 10000000 -takeover.keep DIR")
	go test -timeout 0 -run '^$$' -bench 'Takeover/($(ON))' -benchtime 1x ./proxy/objects -args $(ARGS)

.PHONY: bench-daemon
bench-daemon: ## the cost of cofferd with a million files, and the latency from save to backup while other files are busy (ARGS="-scale 0.05" for a quick run)
	go run ./test/bench/daemon $(ARGS)

.PHONY: bench-memory
bench-memory: ## the memory use of the service, a restore and recover.html with two targets of 1 TB in small packs; needs Node.js (ARGS="-terabytes 0.5 -parts restore" for a quick run)
	go run ./test/bench/memory $(ARGS)

.PHONY: bench-phone
bench-phone: ## the memory use of an app's backup of 2 GB, the upload for 100 new messages, and the cost of 60 nights (ARGS="-phone.scale 0.1")
	@.ci/need sqlite3
	go test -timeout 0 -run '^$$' -bench Phone -benchtime 1x ./appbackup -args $(ARGS)
	go test -count=1 -timeout 0 -v -run '^TestNightsStayCheap$$' ./appbackup -args -phone.nights $(ARGS)

.PHONY: bench-vault
bench-vault: ## recoveries, guesses, an app with 100,000 users, 200,000 abandoned accounts, and a start with a million accounts (ARGS="-users 5000")
	@.ci/need softhsm2
	go run ./test/bench/vault $(ARGS)
	go test -count=1 -tags exhaustive,$(TAGS) -timeout 20m -v -run TestManyAccounts ./vault/internal/ledger

##@ Releases and documentation

.PHONY: restore
restore: ## build the recovery page and the restore program for disks into bin/restore/; includes the HEIC decoder if npm can download it
	@echo "build: compiling the restore programs for backup disks"
	@LIBHEIF=$(or $(LIBHEIF),optional) VERSION=$$(<packaging/VERSION) ADDRESS=$$(sed -n 's/.*Address = "\(.*\)"/\1/p' coffer.go) \
	  packaging/restore.sh $(BIN)/restore $$(go env GOOS)/$$(go env GOARCH)

# A release and its tools are built with exactly the compiler that go.mod specifies.
.PHONY: release
release: export GOTOOLCHAIN = $(shell sed -n 's/^toolchain //p' go.mod)
release: ## build packages, archives and images for all platforms into dist/; needs npm (KEY=FILE signs them with an SSH key)
	@.ci/need $(RELEASE_PACKAGES)
	$(MAKE) --no-print-directory --always-make $(PACKAGING)
	rm -rf .cache/libraries
	packaging/release.sh dist $(KEY)

# A separate host name keeps the sample backups from being attributed to a computer that runs the tests.
.PHONY: stored-target
stored-target: STORED = $(CURDIR)/testdata/releases/$(or $(VERSION),$(error specify the release: VERSION=1.2.3))
stored-target: need-reader $(TOOLS)/minio ## write testdata/releases/VERSION, once per release; needs root (VERSION=1.2.3)
	@test ! -e $(STORED) || { echo "$(STORED) already exists and must never change." >&2; exit 1; }
	unshare --uts sh -c 'hostname stored-release && exec "$$@"' sh \
	  go test -count=1 $(TEST_FLAGS) -tags exhaustive,$(TAGS) -run '^TestStoreRelease$$' ./test/e2e -args -store-in=$(STORED)

.PHONY: pictures
pictures: need-full ## save screenshots of the web UI and the wizard in .cache/pictures: wide and narrow, light and dark
	mkdir -p .cache/pictures
	COFFER_SCREENSHOTS=$(CURDIR)/.cache/pictures go test -count=1 -timeout 40m \
		-run 'TestBrowser$$|TestBucketAndPasswordViews|TestBucketsInChromium|TestPasswordInChromium|TestOverviewDuringAttack|TestRewindViews|TestWizardInChromium|TestSetupAndRecoveryInChromium|TestShareAndMove|TestMakeRoomInChromium|TestSetupWithPassword' ./app/web

.PHONY: recording
recording: need-demo ## record docs/images/recovery.svg from a real session
	go test -count=1 -timeout 1h -run '^TestRecording$$' ./test/e2e -args -picture=$(CURDIR)/docs/images/recovery.svg

# A benchmark that misses a goal still has its results, and tools/chart.sh fails if one is missing.
.PHONY: chart
chart: $(TOOLS)/minio $(TOOLS)/rclone $(TOOLS)/restic ## measure backups and the S3 gateway on an idle machine, and draw docs/images/performance.svg
	@.ci/need gnuplot-nox sqlite3
	-go run ./test/bench/backup -tmp /dev/shm -work large,small,cloud $(ARGS) | tee .cache/bench.txt
	-go run ./test/bench/s3 $(ARGS) | tee -a .cache/bench.txt
	$(MAKE) --no-print-directory bench-takeover ON=synthetic ARGS=-takeover.upkeep=false | tee -a .cache/bench.txt
	tools/chart.sh <.cache/bench.txt >.cache/performance.svg
	mv .cache/performance.svg docs/images/
