# How the other targets get the Debian packages and tools that they need. The Makefile includes this file.

##@ Dependencies

.PHONY: need-demo need-test need-reader need-slow need-full
need-demo:
	@.ci/need $(DEMO_PACKAGES)
need-test:
	@.ci/need $(TEST_PACKAGES)
need-reader:
	@.ci/need $(TEST_PACKAGES) $(READER_PACKAGES)
need-slow: $(addprefix $(TOOLS)/,gotestsum mc minio rclone s5cmd weed)
	@.ci/need $(TEST_PACKAGES) $(SLOW_PACKAGES)
need-full: need-slow tools $(TOOLS)/garage .cache/mysql/bin/mysqld .cache/sdk/node_modules/.package-lock.json
	@.ci/need $(NIGHTLY_PACKAGES)
	@packaging/libraries.sh

.PHONY: tools
tools: $(addprefix $(TOOLS)/,gotestsum mc minio rclone restic s5cmd) $(PACKAGING) ## download or build MinIO, mc, restic and the other tools that the tests use

# Go would download the modules by itself, but would print a line for each.
.cache/modules: go.sum
	@tools/quietly.sh "go: downloading the modules (once)" go mod download
	@touch $@

# Most tools take minutes to build, so they come from conda-forge if it has them and micromamba is installed.
MICROMAMBA := $(shell command -v micromamba)

# $(call from-conda-forge,PACKAGE) installs the program $@ from that package.
define from-conda-forge
	@rm -rf $@.conda
	@tools/quietly.sh "tools: downloading $(notdir $@) from conda-forge (once)" \
	  micromamba create -q -y -p $(CURDIR)/$@.conda -c conda-forge $(1)
	@install $@.conda/bin/$(notdir $@) $@
	@rm -r $@.conda
endef

TOOL_FLAGS := -ldflags='-s -w'

ifdef MICROMAMBA
$(TOOLS)/mc: PKG = minio-client=2025.08.13.08.35.41
$(TOOLS)/minio: PKG = minio-server=2025.01.20.14.49.07
$(TOOLS)/s5cmd: PKG = s5cmd=2.3.0
$(TOOLS)/mc $(TOOLS)/minio $(TOOLS)/s5cmd:
	$(call from-conda-forge,$(PKG))
else
# The go.mod files in tools/ pin the versions. restic and rclone have their own because MinIO needs older libraries.
$(TOOLS)/mc: PKG = github.com/minio/mc
$(TOOLS)/minio: PKG = github.com/minio/minio
$(TOOLS)/s5cmd: PKG = github.com/peak/s5cmd/v2
$(TOOLS)/mc $(TOOLS)/minio $(TOOLS)/s5cmd: tools/go.mod
	@tools/quietly.sh "tools: building $(notdir $@) (once; up to three minutes)" \
	  env $(COMPILER) -C tools build $(TOOL_FLAGS) -o $(CURDIR)/$@ $(PKG)
endif

# conda-forge's restic is a release behind, whereas the import and the benchmarks must be tested with the current one.
$(TOOLS)/restic: tools/restic/go.mod
	@tools/quietly.sh "tools: building restic (once; a minute)" \
	  env $(COMPILER) -C tools/restic build $(TOOL_FLAGS) -o $(CURDIR)/$@ github.com/restic/restic/cmd/restic

$(TOOLS)/nfpm: PKG = github.com/goreleaser/nfpm/v2/cmd/nfpm
$(TOOLS)/cyclonedx-gomod: PKG = github.com/CycloneDX/cyclonedx-gomod/cmd/cyclonedx-gomod
$(TOOLS)/nfpm $(TOOLS)/cyclonedx-gomod: tools/packaging/go.mod
	@tools/quietly.sh "tools: building $(notdir $@) (once; a minute)" \
	  env $(COMPILER) -C tools/packaging build -o $(CURDIR)/$@ $(PKG)

$(TOOLS)/image: tools/image/go.mod tools/image/main.go
	@tools/quietly.sh "tools: building the image builder" env $(COMPILER) -C tools/image build -o $(CURDIR)/$@ .

# "go install" ignores the toolchain in go.mod, and golangci-lint cannot check code that is newer than its own compiler.
INSTALL_TOOL = GOBIN=$(CURDIR)/$(TOOLS) GOTOOLCHAIN=$$(go env GOVERSION) $(COMPILER) install

$(TOOLS)/gotestsum:
	@tools/quietly.sh "tools: building gotestsum (once)" env $(INSTALL_TOOL) gotest.tools/gotestsum@v1.13.0

# conda-forge's build is too old for this Go.
$(TOOLS)/golangci-lint: tools/dependencies.mk
	@tools/quietly.sh "tools: building golangci-lint (once; a few minutes)" \
	  env $(INSTALL_TOOL) github.com/golangci/golangci-lint/v2/cmd/golangci-lint@v2.16.0

# The tests use a current rclone as well as Debian's old one.
$(TOOLS)/rclone: tools/rclone/go.mod
ifdef MICROMAMBA
	$(call from-conda-forge,rclone)
else
	@tools/quietly.sh "tools: building rclone (once; a few minutes)" \
	  env $(COMPILER) -C tools/rclone build $(TOOL_FLAGS) -o $(CURDIR)/$@ github.com/rclone/rclone
endif

# SeaweedFS, the second S3 server of the slow tests.
$(TOOLS)/weed:
	$(if $(MICROMAMBA),,$(error SeaweedFS comes from conda-forge because Debian does not have it: install micromamba))
	$(call from-conda-forge,seaweedfs=4.18)

$(TOOLS)/garage:
	$(if $(MICROMAMBA),,$(error Garage comes from conda-forge because Debian does not have it: install micromamba))
	$(call from-conda-forge,garage=2.2.0)

.cache/mysql/bin/mysqld:
	$(if $(MICROMAMBA),,$(error MySQL 8 comes from conda-forge because Debian has only MariaDB: install micromamba))
	rm -rf .cache/mysql
	@tools/quietly.sh "tools: downloading MySQL from conda-forge (once)" \
	  micromamba create -q -y -p $(CURDIR)/.cache/mysql -c conda-forge mysql-server=8 mysql-client=8

.cache/kubernetes/bin/kubelet:
	$(if $(MICROMAMBA),,$(error Kubernetes comes from conda-forge because Debian has only kubectl: install micromamba))
	rm -rf .cache/kubernetes
	micromamba create -q -y -p $(CURDIR)/.cache/kubernetes -c conda-forge etcd $(addsuffix =1.34.3,kubernetes-server kubernetes-node kubernetes-client)

# The AWS SDK for JavaScript and the Kotlin compiler, which need Node.js 26 with npm.
.cache/%/node_modules/.package-lock.json: tools/%/package.json tools/%/package-lock.json
	mkdir -p .cache/$*
	cp $^ .cache/$*
	cd .cache/$* && npm ci --ignore-scripts --no-audit --no-fund

.cache/guest/root.img: test/kernel/build.sh
	@.ci/need cpio e2fsprogs kmod qemu-system-x86
	test/kernel/build.sh .cache/guest

# A fresh Debian root file system, in which a test installs coffer's packages.
.cache/debian.tar:
	@.ci/need debootstrap
	rm -rf .cache/debian
	debootstrap --variant=minbase bookworm .cache/debian
	tar -C .cache/debian -cf $@.new . && mv $@.new $@
	rm -r .cache/debian
