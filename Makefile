# "make demo" shows what coffer does, and "make test" tests it. As root, both first install missing Debian packages.
# "make help" lists the everyday targets, which are in this file. The others are in tools/more.mk.

SHELL       := /bin/bash
.SHELLFLAGS := -euo pipefail -c
.DEFAULT_GOAL := all

BIN   := bin
TOOLS := .cache/bin

# Debian packages that the targets need besides Go and gcc
DEMO_PACKAGES := rclone softhsm2
TEST_PACKAGES := acl attr curl e2fsprogs fuse3 iproute2 openssh-client openssh-server openssl procps python3 rclone softhsm2 \
  sqlite3 strace
SLOW_PACKAGES := awscli b3sum bindfs btrfs-progs bubblewrap busybox-static chromium dbus-daemon desktop-file-utils exfat-fuse \
  exfatprogs gocryptfs jq libnss3-tools mandoc mergerfs polkitd poppler-utils postgresql prometheus python3-boto3 python3-cbor2 \
  python3-cryptography python3-zstandard swtpm systemd udisks2 zbar-tools
NIGHTLY_PACKAGES := clang crun debian-archive-keyring default-jdk-headless docker-compose docker.io firefox-esr iptables \
  libavcodec59 libglib2.0-bin libxerial-sqlite-jdbc-java mariadb-server podman rpm ruby ruby-aws-sdk-s3 s3cmd s3fs wine wine64
READER_PACKAGES := b3sum exfat-fuse exfatprogs poppler-utils python3-boto3 python3-cbor2 python3-cryptography python3-zstandard
ARM_PACKAGES := gcc-aarch64-linux-gnu libc6-dev-arm64-cross
RELEASE_PACKAGES := $(ARM_PACKAGES) debian-archive-keyring openssh-client zip

# These flags are part of the build cache's key. With the same ones everywhere, tests, programs and tools share compiled packages.
# With netgo and osusergo, the standard library is the same with and without cgo. With pebblegozstd, Pebble uses the same zstd
# as in releases, instead of a C library that takes minutes to compile. Debug information would only be stripped again.
TAGS := netgo,osusergo,pebblegozstd
export GOFLAGS := $(sort -trimpath -tags=$(TAGS) -gcflags=all=-dwarf=false $(shell go env GOFLAGS 2>/dev/null))

# The compiler and the linker are noticeably faster when they collect less garbage. Tests must not inherit this setting.
COMPILER := GOGC=400 go

# A test that cannot run fails instead of being skipped; see test/need.
export COFFER_TESTS ?= all

unexport AWS_CA_BUNDLE

# Cached findings contain absolute paths, so in a cache shared with another checkout they would escape the exclusions.
export GOLANGCI_LINT_CACHE := $(CURDIR)/.cache/golangci-lint

PACKAGES ?= ./...

# "make test" covers the core of the three parts, and the built programs. It leaves the other packages to CI, above all those
# whose tests link most of coffer.
CORE := ./test/e2e ./vault/node ./vault/internal/ledger ./vault/ppss ./hsm ./raftstore ./upstream/s3 ./upstream/folder \
  ./proxy/... ./daemon ./backup ./backup/maintenance ./backup/restore ./backup/snapshot ./keyring ./seal

PREFIX ?= /usr/local

# Many tests mostly wait, so more of them run at once than there are cores, and the longest packages start first.
# "make check" runs vet.
TEST_FLAGS := -vet=off -timeout 40m -p 4 -parallel 5
LONGEST_FIRST = $(if $(filter ./...,$(PACKAGES)),./test/e2e ./test/story ./app/... ./machine/... ./daemon/service ./test/chaos \
  ./vault/client ./vault/node ./upstream/...)
GOTESTSUM := $(TOOLS)/gotestsum --format pkgname --format-hide-empty-pkg --hide-summary skipped

##@ Try it

.PHONY: demo
demo: DEMO_BIN := $(CURDIR)/.cache/demo
demo: $(if $(FOLDER),,need-demo $(TOOLS)/minio) ## show the whole system at work (KEEP=1 leaves it running; FOLDER=DIR backs up your files)
	@tools/quietly.sh "demo: compiling coffer, which takes a few minutes the first time" \
	  env $(COMPILER) build -buildvcs=false -ldflags '-s -w' -o "$(DEMO_BIN)/" ./cmd/coffer $(if $(FOLDER),,./cmd/coffer-vault)
ifdef FOLDER
	@PATH="$(DEMO_BIN):$$PATH" exec tools/demo/folder.sh "$$FOLDER"
else
	@ln -sf ../bin/minio "$(DEMO_BIN)/"
	@PATH="$(DEMO_BIN):$$PATH" exec tools/demo/tour.sh $(if $(filter-out 0,$(KEEP)),--keep)
endif

.PHONY: test
test: PACKAGES = $(CORE)
test: need-test $(TOOLS)/gotestsum $(TOOLS)/minio .cache/modules ## run the short tests of backups, the gateway and the vault (PACKAGES=./... for all)
	@rm -f .cache/short.json
	@GOGC=400 $(GOTESTSUM) --jsonfile .cache/test.json -- -short -exec 'env -u GOGC' $(TEST_FLAGS) $(LONGEST_FIRST) $(PACKAGES)
	@cp .cache/test.json .cache/short.json

##@ Build

.PHONY: all
all: build restore ## build all programs into bin/, including those for backup disks
	@touch $(BIN)/.built

# The vault links the C library, so it uses the system's resolver and user database, as in releases.
.PHONY: build
build: ## build only coffer and coffer-vault
	@tools/quietly.sh "build: compiling coffer, which takes a few minutes the first time" \
	  env CGO_ENABLED=0 $(COMPILER) build -ldflags '-s -w' -o $(BIN)/ ./cmd/coffer
	@ln -sf coffer $(BIN)/cofferd
	@tools/quietly.sh "build: compiling coffer-vault" \
	  env CGO_ENABLED=1 $(COMPILER) build -tags= -ldflags '-s -w' -o $(BIN)/ ./cmd/coffer-vault

# This builds only if a file has changed since "make", because under sudo, Go is often not in PATH.
.PHONY: install
install: ## install the programs, systemd units, manual pages and completions (PREFIX=/usr/local DESTDIR=)
	@if [ ! -e $(BIN)/.built ] || [ -n "$$(find * \( -path bin -o -path dist \) -prune -o -newer $(BIN)/.built -print -quit)" ]; then \
	  command -v go >/dev/null || { echo "install: the programs must be built first, and Go is not in PATH. Type 'make' without sudo." >&2; exit 1; }; \
	  $(MAKE) --no-print-directory all; \
	fi
	@PREFIX='$(PREFIX)' DESTDIR='$(DESTDIR)' packaging/install.sh install $(BIN)

.PHONY: uninstall
uninstall: ## remove what "make install" has installed; settings, keys and backups remain
	@PREFIX='$(PREFIX)' DESTDIR='$(DESTDIR)' packaging/install.sh uninstall

PACKAGING := $(TOOLS)/cyclonedx-gomod $(TOOLS)/image $(TOOLS)/nfpm
# Packages contain a checksum of cyclonedx-gomod, so its build must give the same bytes on every machine.
$(PACKAGING): export GOFLAGS = -trimpath -buildvcs=false
$(PACKAGING): export CGO_ENABLED = 0

.PHONY: packages
packages: $(PACKAGING) .cache/modules ## build deb and rpm packages into dist/; needs npm, or LIBHEIF=no
	@FORMATS="deb rpm" packaging/build.sh dist

# This target and the next download Debian's libraries again, so that the vault's image has their latest security fixes.
.PHONY: images
images: HOST_ARCH = $(shell go env GOHOSTARCH)
images: ARCH = $(HOST_ARCH)
images: $(TOOLS)/cyclonedx-gomod $(TOOLS)/image ## build the container images into dist/ (ARCH=arm64)
	@.ci/need debian-archive-keyring $(if $(filter-out $(HOST_ARCH),$(ARCH)),$(ARM_PACKAGES))
	rm -rf .cache/libraries/$(ARCH)
	GOARCH=$(ARCH) FORMATS=image RESTORE=linux/$(ARCH) LIBHEIF=no packaging/build.sh dist

.PHONY: clean
clean: ## remove bin/ and dist/
	rm -rf $(BIN) dist

##@ Contribute

.PHONY: check
check: $(TOOLS)/golangci-lint ## run the linters, and check the documentation against the code
	$(TOOLS)/golangci-lint fmt --diff
	$(TOOLS)/golangci-lint run
	go test -vet=off -count=1 -tags lint,$(TAGS) ./test/lint

# The results are not cached because they depend on programs that Go's test cache knows nothing about.
SLOW_TEST = $(GOTESTSUM) --jsonfile .cache/test.json -- -count=1 $(TEST_FLAGS) -timeout 80m -p 3 $(LONGEST_FIRST) $(PACKAGES)

.PHONY: test-full
test-full: need-full ## run the slow and nightly tests too (PACKAGES=./test/e2e RUN=TestWindows); needs root, npm and micromamba
	@$(COMPILER) list -test -export $(PACKAGES) >/dev/null
	@$(SLOW_TEST) -run '$(RUN)'

# test/e2e and test/chaos only drive other processes, so the race detector would learn nothing from them.
RACE_TEST := GORACE=atexit_sleep_ms=10 $(GOTESTSUM) -- -race $(TEST_FLAGS) -p 3 -parallel 2
RACE_PACKAGES = $(filter-out %/test/e2e %/test/chaos,$(shell go list $(PACKAGES)))

.PHONY: test-race
test-race: need-test $(TOOLS)/gotestsum $(TOOLS)/minio ## run the short tests with the race detector
	@$(COMPILER) list -race -test -export $(RACE_PACKAGES) >/dev/null
	@$(RACE_TEST) -short $(RACE_PACKAGES)

# $(call list-targets,FILES) prints the "##@" headings and the "##" descriptions in FILES.
list-targets = awk -F ':.*\#\# ' '/^\#\#@/ { print "\n" substr($$0, 5) } NF == 2 && /^[a-z]/ { printf "  %-16s %s\n", $$1, $$2 }' $(1)

.PHONY: help
help:
	@$(call list-targets,Makefile)

.PHONY: help-more
help-more: ## list the other targets: more tests, randomized searches, benchmarks and releases
	@$(call list-targets,tools/more.mk tools/dependencies.mk)

include tools/more.mk tools/dependencies.mk
